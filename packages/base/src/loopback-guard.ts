import type { CordilleraError } from './errors.js'

/**
 * Keeps other users of the machine away from the ports of a node without TLS, by finding out who
 * owns the other end of each new connection. The `runtime` package implements it.
 */
export interface LoopbackGuard<Socket> {
  /**
   * From now on, `server` reads nothing from a new connection until the acceptor has checked it.
   * `onChecked` must attach its listeners at once. It is not called for a broken connection.
   */
  createAcceptor(server: object, onChecked: (socket: Socket) => void): LoopbackAcceptor<Socket>
  /** Returns `PERMISSION_DENIED` for a checked connection that may ask only for health and metrics. */
  refusalOf(socket: Socket): CordilleraError | undefined
}

export interface LoopbackAcceptor<Socket> {
  /** The number of connections that wait for their check. */
  readonly size: number
  accept(socket: Socket): void
  /** Closes the connection that has waited longest. Returns false if none waits. */
  dropIdle(): boolean
  /** Closes the connections that wait. */
  close(): void
}
