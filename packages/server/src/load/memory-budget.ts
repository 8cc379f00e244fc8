import type { ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { type Clock, CordilleraError } from '@cordillera/base'
import { SLOW_CLIENT_MS, SMALL_BYTES, WAITING_SCANS_MAX } from '../limits.js'

/**
 * The memory budget that the HTTP and etcd ports share. It covers bodies, scan pages, unsent answers
 * and pipelined requests. The share of a connection is released when the connection closes.
 *
 * With logins, a user may hold three times the memory that stays free, so there is always room for
 * the next user. Connections without a valid login have one small share together. When it is full,
 * the address that holds the most loses its oldest connection. A refusal would hit users as well,
 * because their first request head arrives before their login.
 */
export class MemoryBudget {
  readonly #clock: Clock
  readonly bytesMax: number
  readonly #bySocket = new Map<Socket, Holding>()
  readonly #logins: Users | undefined
  readonly #byUser = new Map<string, Share>()
  /** Without logins, this is everybody's share, and has no limit of its own. */
  readonly #anonymous = newShare()
  /** The connections that hold some of that share, oldest first. Empty without logins. */
  readonly #strangers = new Set<Socket>()
  /** Shares with waiting reservations. */
  readonly #waiting = new Set<Share>()
  #bytes = 0
  readonly #everybody = { sweptAtMs: Number.NEGATIVE_INFINITY }

  constructor(clock: Clock, bytesMax: number, logins?: Users) {
    this.#logins = logins
    this.#clock = clock
    this.bytesMax = bytesMax
  }

  get bytes(): number {
    return this.#bytes
  }

  /** The most that one user can ever hold. */
  get shareBytesMax(): number {
    return this.#logins === undefined ? this.bytesMax : (this.bytesMax * USER_FACTOR) / (USER_FACTOR + 1)
  }

  shareOf(socket: Socket): Share {
    const user = this.#logins?.userOf(socket)
    if (user === undefined) return this.#anonymous
    const share = this.#byUser.get(user) ?? newShare()
    this.#byUser.set(user, share)
    return share
  }

  /** Grows or shrinks an item. Returns false and changes nothing if there is no room. */
  tryResize(socket: Socket, from: number, to: number): boolean {
    const more = counted(to) - counted(from)
    if (more > 0 && !this.#tryMakeRoom(socket, more)) return false
    if (more !== 0) this.#charge(socket, more)
    return true
  }

  /** The client has taken all its answers, so it is not slow, even if later requests hold memory. */
  onAnswersTaken(socket: Socket): void {
    const holding = this.#bySocket.get(socket)
    if (holding !== undefined) holding.sinceMs = this.#clock.now()
  }

  /** Counts the body of an answer until it is sent. Returns false if there is no room for it. */
  tryHoldAnswer(res: ServerResponse, bytes: number): boolean {
    if (bytes <= SMALL_BYTES) return true
    const { socket } = res.req
    if (!this.tryResize(socket, 0, bytes)) return false
    res.once('close', () => this.tryResize(socket, bytes, 0))
    return true
  }

  /** For work that continues even if its client disconnects. Call {@link release} at the end. */
  tryReserve(bytes: number, share = this.#anonymous): boolean {
    if (!this.hasRoom(counted(bytes), share)) return false
    this.add(counted(bytes), share)
    return true
  }

  /** Like {@link tryReserve}, but queues for room. Rejects with OVERLOADED at the deadline. */
  async reserve(bytes: number, deadlineMs: number, share = this.#anonymous): Promise<void> {
    const { waiting } = share
    if (waiting.size === 0 && this.tryReserve(bytes, share)) return
    if (waiting.size >= WAITING_SCANS_MAX) throw overloaded()
    await new Promise<void>((resolve, reject) => {
      const timer = this.#clock.after(deadlineMs - this.#clock.now(), () => {
        waiting.delete(tryAgain)
        reject(overloaded())
      })
      const tryAgain = (): boolean => {
        if (!this.tryReserve(bytes, share)) return false
        waiting.delete(tryAgain)
        timer.cancel()
        resolve()
        return true
      }
      waiting.add(tryAgain)
      this.#waiting.add(share)
    })
  }

  /** With `res`, `answerBytes` of the reservation are kept until the answer is sent. */
  release(reserved: number, share = this.#anonymous, res?: ServerResponse, answerBytes = 0): void {
    const kept = counted(Math.min(answerBytes, reserved))
    const socket = res?.req.socket
    if (kept > 0 && socket !== undefined && this.#charge(socket, kept)) {
      res?.once('close', () => this.tryResize(socket, kept, 0))
    }
    this.add(-counted(reserved), share)
  }

  #tryMakeRoom(socket: Socket, more: number): boolean {
    const share = this.shareOf(socket)
    const limit = this.bytesMax * ANONYMOUS_SHARE
    while (share === this.#anonymous && more <= limit && share.bytes + more > limit) {
      const stranger = this.#findGreediestStranger()
      if (stranger === undefined || stranger === socket) break
      // It may have logged in since, and then its user pays.
      const owner = this.shareOf(stranger)
      const holding = this.#bySocket.get(stranger)!
      if (owner !== share && owner.bytes + holding.bytes <= this.#limitOf(owner, this.bytesMax - this.#bytes)) {
        this.#move(holding, owner)
        this.#strangers.delete(stranger)
      } else this.#forget(stranger.destroy())
    }
    return this.hasRoom(more, share)
  }

  #findGreediestStranger(): Socket | undefined {
    const byAddress = new Map<string | undefined, { readonly oldest: Socket; bytes: number }>()
    let most: { readonly oldest: Socket; bytes: number } | undefined
    for (const socket of this.#strangers) {
      const held = byAddress.get(socket.remoteAddress) ?? { oldest: socket, bytes: 0 }
      byAddress.set(socket.remoteAddress, held)
      held.bytes += this.#bySocket.get(socket)!.bytes
      if (held.bytes > (most?.bytes ?? 0)) most = held
    }
    return most?.oldest
  }

  #move(holding: Holding, share: Share): void {
    holding.share.bytes -= holding.bytes
    holding.share = share
    share.bytes += holding.bytes
  }

  /** Returns false if the connection is closed and its share was released. */
  #charge(socket: Socket, more: number): boolean {
    let holding = this.#bySocket.get(socket)
    if (holding === undefined) {
      if (socket.destroyed || more < 0) return false
      holding = { bytes: 0, sinceMs: 0, share: this.#anonymous }
      this.#bySocket.set(socket, holding)
      socket.once('close', () => this.#forget(socket))
    }
    if (holding.bytes === 0) holding.sinceMs = this.#clock.now()
    // The connection may have logged in since its last charge.
    if (more > 0) this.#move(holding, this.shareOf(socket))
    holding.bytes += more
    const isStranger = this.#logins !== undefined && holding.share === this.#anonymous && holding.bytes > 0
    if (isStranger) this.#strangers.add(socket)
    else this.#strangers.delete(socket)
    this.add(more, holding.share)
    return true
  }

  #forget(socket: Socket): void {
    const holding = this.#bySocket.get(socket)
    this.#bySocket.delete(socket)
    this.#strangers.delete(socket)
    if (holding !== undefined) this.add(-holding.bytes, holding.share)
  }

  /** Unlike the methods above, this and {@link add} count small amounts too. */
  hasRoom(more: number, share: Share): boolean {
    const free = this.bytesMax - this.#bytes - more
    if (more === 0 || (free >= 0 && share.bytes + more <= this.#limitOf(share, free))) return true
    this.#disconnectSlowClients(share === this.#anonymous && this.#logins !== undefined ? share : undefined)
    return false
  }

  #limitOf(share: Share, free: number): number {
    if (this.#logins === undefined) return this.bytesMax
    if (share === this.#anonymous) return this.bytesMax * ANONYMOUS_SHARE
    // A user who holds nothing may take the rest for one large value.
    return share.bytes === 0 ? this.shareBytesMax : USER_FACTOR * free
  }

  /** Outsiders pass their share as `only`, because they must not cause a user's disconnection. */
  #disconnectSlowClients(only: Share | undefined): void {
    const nowMs = this.#clock.now()
    const sweeper = only ?? this.#everybody
    if (nowMs - sweeper.sweptAtMs < SWEEP_MS) return
    sweeper.sweptAtMs = nowMs
    for (const [socket, { bytes, sinceMs, share }] of this.#bySocket) {
      if (bytes > 0 && nowMs - sinceMs >= SLOW_CLIENT_MS && share === (only ?? share)) socket.destroy()
    }
  }

  /** Charges bytes even without room, or releases them. */
  add(bytes: number, share: Share): void {
    this.#bytes += bytes
    share.bytes += bytes
    if (bytes >= 0) return
    for (const other of this.#waiting) {
      for (const tryAgain of other.waiting) if (!tryAgain()) break
      if (other.waiting.size === 0) this.#waiting.delete(other)
    }
  }
}

interface Users {
  userOf(socket: Socket): string | undefined
}

/** The part of the budget that one user holds. */
export interface Share {
  bytes: number
  sweptAtMs: number
  /** Reservations that wait for room, oldest first. */
  readonly waiting: Set<() => boolean>
}

function newShare(): Share {
  return { bytes: 0, sweptAtMs: Number.NEGATIVE_INFINITY, waiting: new Set() }
}

interface Holding {
  bytes: number
  sinceMs: number
  share: Share
}

const USER_FACTOR = 3
const ANONYMOUS_SHARE = 1 / 16
const SWEEP_MS = 1_000

export function overloaded(): CordilleraError {
  return new CordilleraError('OVERLOADED', {
    detail: 'this node has no memory left for more requests; try again later, or ask another node',
  })
}

function counted(bytes: number): number {
  return bytes <= SMALL_BYTES ? 0 : bytes
}
