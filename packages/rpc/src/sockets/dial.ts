import dns, { type LookupAddress, type LookupOptions } from 'node:dns'
import { connect, isIP, type LookupFunction, type Socket } from 'node:net'
import { platform } from 'node:os'
import { type Clock, type Timer, TLS_UPGRADE, type Tls, tlsMistake } from '@cordillera/base'
import type { DnsCache, LookUpResult } from '../dns-cache.js'
import { parseAddress } from './address.js'
import { type ClientToken, loginHeaders } from './client-login.js'
import { HANDSHAKE_BYTES_MAX, type HandshakeRefusal } from './hello.js'
import { MessageSocket } from './message-socket.js'
import { requestUpgrade } from './request-upgrade.js'

/** The most that a peer may send during a handshake, including WebSocket framing. */
export const UNAUTHENTICATED_BYTES_MAX = 4 * HANDSHAKE_BYTES_MAX
export const PEER_PATH = '/cordillera/peer'
export const CLIENT_PATH = '/cordillera/client'
/** Holds the explanation when a node without TLS refuses the Unix user of a connection. */
export const OTHER_USER_HEADER = 'cordillera-other-user'

export interface DialDeps {
  readonly clock: Clock
  readonly dnsCache: DnsCache<LookupAddress[]>
  readonly tls: Tls<Socket> | undefined
  readonly token?: ClientToken | undefined
}

/** Asks the operating system, as `node:net` would, so that hosts files and search domains apply. */
export function lookUpInSystem(host: string, onResult: (result: LookUpResult<LookupAddress[]>) => void): void {
  const hints = platform() === 'win32' ? 0 : dns.ADDRCONFIG
  dns.lookup(host, { all: true, hints }, (error, answer) => onResult(error ? { error } : { answer }))
}

/** Passes a result to `node:net`, in the form that it has asked for. */
export function answerLookUp(
  result: LookUpResult<LookupAddress[]>,
  { all }: LookupOptions,
  callback: Parameters<LookupFunction>[2],
): void {
  if ('error' in result) callback(result.error as NodeJS.ErrnoException, [])
  else if (all) callback(null, result.answer)
  else callback(null, result.answer[0]!.address, result.answer[0]!.family)
}

const NEEDS_TLS: HandshakeRefusal = {
  reason: 'needs-tls',
  detail: 'it requires TLS; set --tls-dir',
}

function refusalIn(header: (name: string) => string | undefined): HandshakeRefusal | undefined {
  if (header('upgrade') === TLS_UPGRADE) return NEEDS_TLS
  const detail = header(OTHER_USER_HEADER)
  // The text may end up on a terminal.
  return detail === undefined ? undefined : { reason: 'other-user', detail: detail.replace(/[^ -~]/g, '?') }
}

export interface DialEvents {
  /** The host has an address. Without this event, the dial is still waiting for a look-up. */
  onResolved?(): void
  onOpen(socket: MessageSocket): void
  /**
   * A refused connection has the code `ECONNREFUSED`, an HTTP answer one like `HTTP_404`, and any
   * other answer `NOT_HTTP`. `refusal` is set if the TLS settings of the two sides do not match,
   * or if the node does not serve our Unix user.
   */
  onFailed(error: Error, refusal?: HandshakeRefusal): void
}

/**
 * Connects to a valid `host:port`, and returns a function that cancels the attempt. Unless it is
 * cancelled, `onOpen` or `onFailed` follows asynchronously. `timeoutMs` starts after the look-up.
 */
export function dial(
  address: string,
  { clock, dnsCache, tls, token }: DialDeps,
  timeoutMs: number,
  events: DialEvents,
  path = PEER_PATH,
): () => void {
  const { host, port } = parseAddress(address)
  let isOver = false
  let timer: Timer | undefined
  let cancelLookUp: (() => void) | undefined
  const end = (): boolean => {
    const wasOver = isOver
    isOver = true
    timer?.cancel()
    cancelLookUp?.()
    return !wasOver
  }
  const fail = (error: Error, refusal?: HandshakeRefusal): void => {
    if (!end()) return
    socket.destroy()
    events.onFailed(error, refusal)
  }
  const onResolved = (): void => {
    events.onResolved?.()
    timer = clock.after(timeoutMs, () => fail(new Error(`no connection within ${timeoutMs} ms`)))
  }
  const lookup: LookupFunction = (name, options, callback) => {
    cancelLookUp = dnsCache.resolve(name, (result) => {
      if ('answer' in result) onResolved()
      answerLookUp(result, options, callback)
    })
  }
  const socket = tls?.connect(host, port, { lookup }) ?? connect({ host, port, lookup })
  if (isIP(host) !== 0) onResolved()
  socket.on('error', (error) => fail(error, tls && tlsMistake(error, socket)))
  socket.on('close', () => fail(Object.assign(new Error('it closed the connection'), { code: 'ECONNRESET' })))
  socket.once(tls === undefined ? 'connect' : 'secureConnect', () =>
    requestUpgrade(socket, new URL(`ws://${address}${path}`), tls === undefined ? {} : loginHeaders(token), {
      onUpgraded: (ws) => {
        if (end()) events.onOpen(new MessageSocket(ws, socket, UNAUTHENTICATED_BYTES_MAX))
      },
      onFailed: (error, header) => fail(error, header && refusalIn(header)),
    }),
  )
  return () => {
    if (end()) socket.destroy()
  }
}
