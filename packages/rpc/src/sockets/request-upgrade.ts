import { Buffer } from 'node:buffer'
import { createHash, randomBytes } from 'node:crypto'
import type { Socket } from 'node:net'
import type { WebSocket } from 'ws'
import { clientWebSocketOn } from './ws.js'

interface UpgradeEvents {
  onUpgraded(ws: WebSocket): void
  /** `header` looks up a header of the answer. The listener must destroy the socket. */
  onFailed(error: Error, header?: (name: string) => string | undefined): void
}

/** RFC 6455, section 1.3. */
const ACCEPT_SUFFIX = '258EAFA5-E914-47DA-95CA-C5AB0DC85B11'
/** The longest head of an answer. `node:http` has the same limit. */
const HEAD_BYTES_MAX = 16 * 1024
const HEAD_END = '\r\n\r\n'

/**
 * Upgrades a connected socket to a WebSocket. The caller handles the socket's errors and its end.
 *
 * The client of `ws` cannot do this safely, because it calls `http.request`. Packages such as
 * `global-agent` wrap that function and force their own agent on it. Node.js would then send the
 * headers, which hold the token, on a socket that was never checked against the cluster's CA.
 */
export function requestUpgrade(socket: Socket, url: URL, headers: Record<string, string>, events: UpgradeEvents): void {
  const key = randomBytes(16).toString('base64')
  const accept = createHash('sha1').update(`${key}${ACCEPT_SUFFIX}`).digest('base64')
  const lines = [
    `GET ${url.pathname}${url.search} HTTP/1.1`,
    `Host: ${url.host}`,
    'Connection: Upgrade',
    'Upgrade: websocket',
    'Sec-WebSocket-Version: 13',
    `Sec-WebSocket-Key: ${key}`,
    ...Object.entries(headers).map(([name, value]) => `${name}: ${value}`),
  ]
  socket.write(lines.join('\r\n') + HEAD_END, 'latin1')

  let received = ''
  socket.on('data', function onData(chunk: Buffer) {
    received += chunk.toString('latin1')
    const headBytes = received.indexOf(HEAD_END)
    const mayBeHttp = 'HTTP/'.startsWith(received.slice(0, 5))
    if (headBytes < 0 && mayBeHttp && received.length < HEAD_BYTES_MAX) return
    socket.pause().off('data', onData)

    const head = received.slice(0, Math.max(0, headBytes))
    const status = /^HTTP\/1\.[01] (\d{3})\b/.exec(head)?.[1]
    if (status === undefined) {
      events.onFailed(Object.assign(new Error('it did not answer with HTTP'), { code: 'NOT_HTTP' }))
    } else if (status !== '101') {
      const error = Object.assign(new Error(`it answered with HTTP status ${status}`), { code: `HTTP_${status}` })
      events.onFailed(error, (name) => headerOf(head, name))
    } else if (
      headerOf(head, 'upgrade')?.toLowerCase() !== 'websocket' ||
      headerOf(head, 'sec-websocket-accept') !== accept
    ) {
      events.onFailed(new Error('it answered with an invalid WebSocket upgrade'))
    } else {
      const ws = clientWebSocketOn(socket, Buffer.from(received.slice(headBytes + HEAD_END.length), 'latin1'))
      socket.resume()
      events.onUpgraded(ws)
    }
  })
}

function headerOf(head: string, name: string): string | undefined {
  return new RegExp(`^${name}:(.*)`, 'im').exec(head)?.[1]?.trim()
}
