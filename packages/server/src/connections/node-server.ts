import { once } from 'node:events'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { HEADERS_MAX, type HttpLimits } from '../limits.js'
import type { ServerDeps } from '../server-deps.js'

export interface HttpAddress {
  readonly host: string
  readonly port: number
}

/**
 * The most connections that wait in the kernel, which drops further attempts. It is large, because
 * load testers connect all at once. `AcceptStarvationGuard` keeps their wait short.
 */
const BACKLOG = 4_096
/**
 * The backlog of a port with TLS. A small node can empty it in about a second, and so reaches
 * clients that still have time for a handshake.
 */
const TLS_BACKLOG = 256

export function createNodeServer(limits: HttpLimits): Server {
  const server = createServer({
    maxHeaderSize: limits.headBytesMax,
    headersTimeout: limits.headTimeoutMs,
    // A body may take any time, as long as its bytes keep coming.
    requestTimeout: 0,
    keepAliveTimeout: limits.keepAliveMs,
    connectionsCheckingInterval: limits.sweepMs,
    requireHostHeader: false,
  })
  // node:http silently drops headers above this count. The extra one lets `headRefusal` notice.
  server.maxHeadersCount = HEADERS_MAX + 1
  server.timeout = limits.stalledMs
  return server
}

export async function listen(
  server: Server,
  { host, port }: HttpAddress,
  { logger, tls }: Pick<ServerDeps, 'logger' | 'tls'>,
): Promise<HttpAddress> {
  await once(server.listen({ host, port, backlog: tls === undefined ? BACKLOG : TLS_BACKLOG }), 'listening')
  // A failed accept, for example for lack of file descriptors, affects only that client.
  server.on('error', (error) => logger.warn('http-accept-failed', { error: error.message }))
  return { host, port: (server.address() as AddressInfo).port }
}
