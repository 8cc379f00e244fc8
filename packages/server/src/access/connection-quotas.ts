import type { Socket } from 'node:net'
import { CordilleraError, isWithinQuota } from '@cordillera/base'
import { UNAUTHENTICATED_FRACTION } from '../limits.js'

/**
 * Shares the connections of a port with logins. Requests can keep a connection busy for long, so
 * closing idle ones would not stop one user or an outsider from taking every slot.
 *
 * A connection counts as unauthenticated until a request on it has a valid login and its user gets
 * a slot.
 */
export class ConnectionQuotas {
  /** Closes one idle connection of the set, if there is one. */
  dropIdle: (among: ReadonlySet<Socket>) => boolean = () => false
  readonly #slotsMax: number
  /** Oldest first. */
  readonly #unauthenticated = new Set<Socket>()
  readonly #byUser = new Map<string, Set<Socket>>()
  readonly #users = new Map<Socket, string>()

  constructor(slotsMax: number) {
    this.#slotsMax = slotsMax
  }

  /** A few unauthenticated connections are probably just new. */
  get hasManyUnauthenticated(): boolean {
    return this.#unauthenticated.size > this.#slotsMax * UNAUTHENTICATED_FRACTION
  }

  add(socket: Socket): void {
    this.#unauthenticated.add(socket)
    socket.once('close', () => this.#remove(socket))
  }

  /** Throws OVERLOADED if the user has too many connections, and all of them are busy. */
  claim(socket: Socket, user: string): void {
    if (this.#users.get(socket) === user || socket.destroyed) return
    const own = this.#byUser.get(user) ?? new Set()
    const free = Math.max(0, this.#slotsMax - this.#users.size - 1)
    if (!isWithinQuota(own.size, free) && !this.dropIdle(own)) {
      const detail = 'this user has too many busy connections to this node; try again later, or ask another node'
      throw new CordilleraError('OVERLOADED', { detail })
    }
    this.#remove(socket)
    this.#users.set(socket, user)
    this.#byUser.set(user, own.add(socket))
  }

  /** Closes the oldest unauthenticated connection, even if it is busy. */
  dropUnauthenticated(): boolean {
    const [oldest] = this.#unauthenticated
    if (oldest !== undefined) this.#remove(oldest.destroy())
    return oldest !== undefined
  }

  #remove(socket: Socket): void {
    this.#unauthenticated.delete(socket)
    const user = this.#users.get(socket)
    if (user === undefined) return
    this.#users.delete(socket)
    const own = this.#byUser.get(user)!
    own.delete(socket)
    if (own.size === 0) this.#byUser.delete(user)
  }
}
