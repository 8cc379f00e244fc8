import { loadLazily } from '@cordillera/base'

/** Loads `ws` and `node:http` only now, because a standalone database needs neither. */
export const loadWebSocketTransport = async () =>
  (await loadLazily(() => import('./web-socket-transport.js'))).WebSocketTransport
