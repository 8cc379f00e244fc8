import type { Socket } from 'node:net'
import { type Clock, type Timer, TLS_UPGRADE, type Tls, tlsMistake } from '@cordillera/base'
import { FRAME_BYTES_MAX } from '../codec/record.js'
import { parseAddress } from './address.js'
import { type ClientToken, loginHeaders } from './client-login.js'
import { HANDSHAKE_BYTES_MAX, type Refusal } from './hello.js'
import { MessageSocket } from './message-socket.js'
import { WebSocket } from './ws.js'

/** The most that a peer may send during a handshake, including WebSocket framing. */
export const UNAUTHENTICATED_BYTES_MAX = 4 * HANDSHAKE_BYTES_MAX
export const PEER_PATH = '/cordillera/peer'
export const CLIENT_PATH = '/cordillera/client'

export const SOCKET_OPTIONS = {
  perMessageDeflate: false,
  maxPayload: FRAME_BYTES_MAX,
  skipUTF8Validation: true,
  // Links have their own pings. Pongs would pile up for a peer that does not read them.
  autoPong: false,
  closeTimeout: 1_000,
} as const

export interface DialDeps {
  readonly clock: Clock
  readonly tls: Tls<Socket> | undefined
  readonly token?: ClientToken | undefined
}

const NEEDS_TLS: Refusal = { reason: 'needs-tls', detail: 'it requires TLS; set --tls-dir, or the option tlsDir' }

export interface DialEvents {
  onOpen(socket: MessageSocket): void
  /**
   * A refused connection has the code `ECONNREFUSED`, and an HTTP answer one like `HTTP_404`.
   * `refusal` is set if the TLS settings of the two sides do not match.
   */
  onFailed(error: Error, refusal?: Refusal): void
}

/**
 * Connects to a valid `host:port`, and returns a function that cancels the attempt. Unless it is
 * cancelled, exactly one event follows asynchronously within `timeoutMs`.
 */
export function dial(
  address: string,
  { clock, tls, token }: DialDeps,
  timeoutMs: number,
  events: DialEvents,
  path = PEER_PATH,
): () => void {
  const { host, port } = parseAddress(address)
  const secure = tls?.connect(host, port)
  const ws =
    secure === undefined
      ? new WebSocket(`ws://${address}${path}`, SOCKET_OPTIONS)
      : new WebSocket(`wss://${address}${path}`, {
          ...SOCKET_OPTIONS,
          headers: loginHeaders(token),
          createConnection: () => secure,
        })
  let tcp: Socket | undefined
  let isOver = false
  const end = (): boolean => {
    const wasOver = isOver
    isOver = true
    timer.cancel()
    return !wasOver
  }
  const timer: Timer = clock.after(timeoutMs, () => {
    if (!end()) return
    ws.terminate()
    events.onFailed(new Error(`no connection within ${timeoutMs} ms`))
  })
  ws.on('upgrade', (response) => {
    tcp = response.socket
  })
  ws.on('unexpected-response', (_, { statusCode, headers }) => {
    if (!end()) return
    ws.terminate()
    events.onFailed(
      Object.assign(new Error(`it answered with HTTP status ${statusCode}`), { code: `HTTP_${statusCode}` }),
      headers.upgrade === TLS_UPGRADE ? NEEDS_TLS : undefined,
    )
  })
  ws.on('open', () => {
    if (end()) events.onOpen(new MessageSocket(ws, tcp!, UNAUTHENTICATED_BYTES_MAX))
  })
  ws.on('error', (error) => {
    if (end()) events.onFailed(error, secure && tlsMistake(error, secure))
  })
  return () => {
    if (end()) ws.terminate()
  }
}
