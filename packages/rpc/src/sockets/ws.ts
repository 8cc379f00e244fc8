import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import * as ws from 'ws'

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
