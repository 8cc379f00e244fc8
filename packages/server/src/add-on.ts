import type { Socket } from 'node:net'
import type { Metric } from './admin/server-metrics.js'
import type { HttpAddress } from './connections/node-server.js'
import type { ServerDeps } from './server-deps.js'

/**
 * Creates the port of a further protocol, which shares the logins, the memory budget and the
 * connection limit of the HTTP port. `admit` counts a connection, and returns false if there is no
 * room for it.
 */
export type AddOn<Node> = (deps: ServerDeps, admit: (socket: Socket) => boolean) => AddOnPort<Node>

/** The host calls `listen` and `serve`, and the HTTP server does the rest. */
export interface AddOnPort<Node> {
  /** The name of its flag, and of its events in the log. */
  readonly name: string
  readonly address: HttpAddress
  /** The number of open connections. */
  readonly size: number
  /** Resolves to the bound address. */
  listen(): Promise<HttpAddress>
  /** Calls reach the node from now on. */
  serve(node: Node): void
  /** Closes one connection that has no call in progress. Returns false if it finds none to close. */
  dropIdle(among?: ReadonlySet<Socket>): boolean
  metrics(): Metric[]
  /** Gives running calls `graceMs` to finish. Idempotent. */
  close(graceMs: number): Promise<void>
}
