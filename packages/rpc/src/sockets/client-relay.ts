import type { Buffer } from 'node:buffer'
import type { LookupAddress } from 'node:dns'
import type { IncomingHttpHeaders } from 'node:http'
import { connect, isIP, type LookupFunction, type Socket } from 'node:net'
import { type CertificateName, type MemoryReservation, type NodeId, StallTimer } from '@cordillera/base'
import type { LookUpResult } from '../dns-cache.js'
import { parseAddress } from './address.js'
import { SESSION_HEADER } from './client-login.js'
import { answerLookUp, CLIENT_PATH, type DialDeps } from './dial.js'

/** Where a client's connection comes from. */
export interface ClientOrigin {
  readonly address: string
  readonly certificate: CertificateName | undefined
  /** The nodes that relay it, starting at the client. */
  readonly through: readonly NodeId[]
}

/** A request for a WebSocket that has not been answered yet. */
export interface UpgradeRequest {
  readonly socket: Socket
  readonly headers: IncomingHttpHeaders
  /** The node that the client wants. */
  readonly node: NodeId
}

/** The node that a relay passes a client on to. Nothing in it comes from the client. */
export interface NextHop {
  /** The peer address that the node advertises. */
  readonly address: string
  /** The IP address at the other end of this node's own connection to it, if there is one. */
  readonly connectedHost: string | undefined
}

interface RelayDeps extends DialDeps {
  readonly memory: MemoryReservation
  /** Runs once, when both sockets are destroyed. */
  onEnded(): void
}

const ORIGIN_HEADER = 'cordillera-origin'
const ORIGIN = /^([\w.:%-]{1,64}) (node|admin|none) (\d{1,10}(?:,\d{1,10}){0,7})$/
const FORWARDED_HEADERS = ['sec-websocket-key', 'sec-websocket-version', 'authorization', SESSION_HEADER]
const ACCEPTED = 'HTTP/1.1 101 '
/** A direction that waits holds the chunk that is being written, and the next one. */
const WAITING_BYTES = 2 * 64 * 1024
/**
 * Makes `node:net` try several IP addresses in turn. Each but the last gets twice the longest
 * round trip that we support.
 */
const IN_TURN = { autoSelectFamily: true, autoSelectFamilyAttemptTimeout: 500 }

/** A client names the node that it wants, so it may dial any node's address for it. */
export function clientPathTo(node: NodeId): string {
  return `${CLIENT_PATH}?node=${node}`
}

/**
 * Only a node may speak for a client. Its own certificate must then never count as the client's,
 * even if the header is malformed. Without TLS, any accepted peer may act as a node.
 */
export function originOf(
  own: Omit<ClientOrigin, 'through'>,
  headers: IncomingHttpHeaders,
  hasTls: boolean,
): ClientOrigin {
  const header = headers[ORIGIN_HEADER]
  if (header === undefined || (hasTls && own.certificate !== 'node')) return { ...own, through: [] }
  const [, address = own.address, name, through] = ORIGIN.exec(String(header)) ?? []
  const certificate = name === 'node' || name === 'admin' ? name : undefined
  return { address, certificate, through: through?.split(',').map(Number) ?? [] }
}

/** Each line of `headers` ends with CRLF. */
export function refuseUpgrade(socket: Socket, status: string, headers = ''): void {
  socket.end(`HTTP/1.1 ${status}\r\n${headers}Connection: close\r\nContent-Length: 0\r\n\r\n`, () => socket.destroy())
}

/**
 * Passes a client's connection on to the next hop's peer port, as a reverse proxy does. It reads
 * no frames, and it reads from one side only as fast as the other side takes the bytes. Returns a
 * function that ends the connection. The wanted node sees an ordinary client, so it checks the
 * login and the grants itself.
 */
export function relayClient(
  upgrade: UpgradeRequest,
  origin: ClientOrigin,
  { address, connectedHost }: NextHop,
  deps: RelayDeps,
): () => void {
  const { clock, dnsCache, tls, memory } = deps
  const { host, port } = parseAddress(address)
  const client = upgrade.socket.setNoDelay()
  let cancelLookUp: (() => void) | undefined
  const lookup: LookupFunction = (name, options, callback) => {
    cancelLookUp = dnsCache.resolve(name, (result) => answerLookUp(withHost(result, connectedHost), options, callback))
  }
  const dialling = { lookup, ...IN_TURN }
  const node = (tls?.connect(host, port, dialling) ?? connect({ host, port, ...dialling })).setNoDelay()
  let state: 'opening' | 'open' | 'ended' = 'opening'

  const end = (): void => {
    if (state === 'ended') return
    state = 'ended'
    stall.stop()
    cancelLookUp?.()
    client.destroy()
    node.destroy()
    deps.onEnded()
  }
  // Both ends send pings, so the relay always waits for bytes.
  const stall = new StallTimer(clock, end)
  stall.start()
  const forward = (from: Socket, to: Socket, chunk: Buffer): void => {
    stall.onProgress()
    if (to.write(chunk)) return
    from.pause()
    memory.charge(WAITING_BYTES)
    to.once('drain', () => {
      memory.release(WAITING_BYTES)
      from.resume()
    })
  }

  node.once(tls === undefined ? 'connect' : 'secureConnect', () => node.write(requestFor(upgrade, origin), 'latin1'))
  node.on('data', (chunk: Buffer) => {
    if (state === 'opening' && chunk.toString('latin1', 0, ACCEPTED.length) === ACCEPTED) state = 'open'
    forward(node, client, chunk)
  })
  // Before the upgrade, the other node could take the client's bytes for a request of this node.
  client.on('data', (chunk: Buffer) => (state === 'open' ? forward(client, node, chunk) : end()))
  // The node's last bytes may hold replies, or its reason for closing.
  node.on('error', () => {}).on('close', () => client.end(end))
  client.on('end', end).on('close', end)
  return end
}

/**
 * A restarted pod connects to its peers from a new IP address, while caches of DNS still give the
 * old one. So this adds the connection's address to the answer. It goes last, because behind a NAT
 * it is not where the node listens.
 */
function withHost(result: LookUpResult<LookupAddress[]>, address = ''): LookUpResult<LookupAddress[]> {
  const family = isIP(address)
  if (family === 0) return result
  return { answer: [...('answer' in result ? result.answer : []), { address, family }] }
}

function requestFor({ node, headers }: UpgradeRequest, { address, certificate, through }: ClientOrigin): string {
  const lines = [
    `GET ${clientPathTo(node)} HTTP/1.1`,
    'host: cordillera',
    'connection: upgrade',
    'upgrade: websocket',
    `${ORIGIN_HEADER}: ${address} ${certificate ?? 'none'} ${through.join()}`,
    ...FORWARDED_HEADERS.flatMap((name) => (headers[name] === undefined ? [] : `${name}: ${headers[name]}`)),
  ]
  return `${lines.join('\r\n')}\r\n\r\n`
}
