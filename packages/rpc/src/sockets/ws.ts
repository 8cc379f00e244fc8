import type { Buffer } from 'node:buffer'
import { createRequire } from 'node:module'
import type { Socket } from 'node:net'
import { dirname, join } from 'node:path'
import * as ws from 'ws'
import { FRAME_BYTES_MAX } from '../codec/record.js'

/**
 * Bun answers an import of `ws` with an imitation that hides the TCP socket, so it must load the
 * package by its path. `createRequire` keeps an application's bundler from following that path.
 */
function loadByPath(): typeof ws {
  const load = createRequire(import.meta.url)
  return load(join(dirname(load.resolve('ws/package.json')), 'index.js'))
}

export const { WebSocket, WebSocketServer } = process.versions.bun === undefined ? ws : loadByPath()
export type WebSocketServer = ws.WebSocketServer

export const SOCKET_OPTIONS = {
  noServer: true,
  clientTracking: false,
  perMessageDeflate: false,
  maxPayload: FRAME_BYTES_MAX,
  skipUTF8Validation: true,
  // Links have their own pings. Pongs would pile up for a peer that does not read them.
  autoPong: false,
  /**
   * A live peer answers within a round trip. With the default of `ws`, a dead one keeps its socket
   * for 30 s.
   */
  closeTimeout: 1_000,
} as const

/** The server of `ws` creates its WebSockets with these private members. */
interface DetachedWebSocket extends ws.WebSocket {
  _isServer: boolean
  setSocket(socket: Socket, head: Buffer, options: ws.ServerOptions): void
}

/** A server adds the default limits of `ws`, which `setSocket` would otherwise leave out. */
const { options } = new WebSocketServer(SOCKET_OPTIONS)

/** Opens the client's side of a WebSocket. `head` holds the bytes that followed the upgrade. */
export function clientWebSocketOn(socket: Socket, head: Buffer): ws.WebSocket {
  const client = new WebSocket(null as never, undefined, options as ws.ClientOptions) as DetachedWebSocket
  // A client must mask its frames.
  client._isServer = false
  client.setSocket(socket, head, options)
  return client
}
