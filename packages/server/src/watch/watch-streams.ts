import type { Socket } from 'node:net'
import { type Clock, CordilleraError } from '@cordillera/base'
import type { Logins } from '../access/logins.js'
import type { HttpLimits } from '../limits.js'
import type { ServedWatchItem } from '../served-node.js'
import { ItemEncoder } from './item-encoder.js'

/** One change can wake thousands of streams. Raft and other requests must run in between. */
const WRITES_PER_TURN = 64
/** Streams never become idle, so they must leave some connections to other requests. */
const CONNECTIONS_SHARE = 0.75
/** Stalled readers may hold this share of `heldBytesMax`, on top of the budget for requests. */
const STALLED_SHARE = 0.25
const EVENT_OVERHEAD_BYTES = 256
/** A user may have this many streams for each one that is still free. */
const USER_FACTOR = 3

/** The streams of one user. Without logins, there is one for everybody. */
interface Reader {
  streams: number
  /** In the order in which they stalled. */
  readonly stalled: Map<Socket, readonly ServedWatchItem[]>
  /** Counts a shared item for each stream. */
  stalledBytes: number
}

/** The state that all watch streams of one server share. */
export class WatchStreams {
  readonly encoder = new ItemEncoder()
  readonly open = new Map<Socket, { stop(detail: string): void }>()
  readonly #clock: Clock
  readonly #limits: HttpLimits
  readonly #writers: (() => void)[] = []
  #writes = 0
  readonly #logins: Pick<Logins, 'userOf'> | undefined
  readonly #byUser = new Map<string | undefined, Reader>()
  readonly #bySocket = new Map<Socket, Reader>()
  /** Counts the stalled readers of each item, because a shared item takes its memory only once. */
  readonly #holders = new Map<ServedWatchItem, number>()
  #stalledBytes = 0

  constructor(clock: Clock, limits: HttpLimits, logins?: Pick<Logins, 'userOf'>) {
    this.#logins = logins
    this.#clock = clock
    this.#limits = limits
  }

  /** Throws OVERLOADED if there is no room for another stream of the socket's user. */
  admit(socket: Socket): void {
    const free = this.#limits.connectionsMax * CONNECTIONS_SHARE - this.open.size
    const own = this.#logins === undefined ? 0 : (this.#byUser.get(this.#logins.userOf(socket))?.streams ?? 0)
    if (own < USER_FACTOR * free) return
    throw new CordilleraError('OVERLOADED', { detail: 'this node has too many watch streams; ask another node' })
  }

  /** Counts the stream until its socket closes. */
  add(socket: Socket, stream: { stop(detail: string): void }): void {
    const user = this.#logins?.userOf(socket)
    const reader = this.#byUser.get(user) ?? { streams: 0, stalled: new Map(), stalledBytes: 0 }
    reader.streams++
    this.#byUser.set(user, reader)
    this.#bySocket.set(socket, reader)
    this.open.set(socket, stream)
    socket.once('close', () => {
      this.onUnstalled(socket)
      this.open.delete(socket)
      this.#bySocket.delete(socket)
      if (--reader.streams === 0) this.#byUser.delete(user)
    })
  }

  /** Waits until a stream may write one chunk. Streams take turns in order. */
  turn(): Promise<void> | undefined {
    if (this.#writes === 0) this.#clock.defer(this.#onNextTurn)
    if (this.#writes++ < WRITES_PER_TURN) return undefined
    return new Promise((resolve) => this.#writers.push(resolve))
  }

  /** If stalled streams hold too much, the user who holds the most loses those that stalled first. */
  onStalled(socket: Socket, items: readonly ServedWatchItem[]): void {
    const reader = this.#bySocket.get(socket)
    if (reader === undefined) return
    reader.stalled.set(socket, items)
    for (const item of items) this.#count(reader, item, 1)
    while (this.#stalledBytes > this.#limits.heldBytesMax * STALLED_SHARE) {
      let most: Reader | undefined
      for (const other of this.#byUser.values()) {
        // The newest stream stays, because one version may be larger than the limit.
        const hasOlder = other.stalled.size > (other === reader ? 1 : 0)
        if (hasOlder && other.stalledBytes > (most?.stalledBytes ?? -1)) most = other
      }
      const [oldest] = most?.stalled.keys() ?? []
      if (oldest === undefined) return
      // One huge version does not justify the disconnection of users who hold less.
      if (most !== reader && most!.stalledBytes < reader.stalledBytes && this.#isBearable(reader)) return
      this.onUnstalled(oldest)
      oldest.destroy()
    }
  }

  /** True if all other users together stay within the limit. */
  #isBearable({ stalledBytes }: Reader): boolean {
    return this.#stalledBytes - stalledBytes <= this.#limits.heldBytesMax * STALLED_SHARE
  }

  onUnstalled(socket: Socket): void {
    const reader = this.#bySocket.get(socket)
    for (const item of reader?.stalled.get(socket) ?? []) this.#count(reader!, item, -1)
    reader?.stalled.delete(socket)
  }

  #count(reader: Reader, item: ServedWatchItem, change: 1 | -1): void {
    const before = this.#holders.get(item) ?? 0
    const after = before + change
    if (after === 0) this.#holders.delete(item)
    else this.#holders.set(item, after)
    let bytes = 0
    // An event is held both as it is stored and as text.
    for (const { key, value } of item.events) bytes += 2 * (key.length + value.length) + EVENT_OVERHEAD_BYTES
    reader.stalledBytes += change * bytes
    if (before === 0 || after === 0) this.#stalledBytes += change * bytes
  }

  readonly #onNextTurn = (): void => {
    const writers = this.#writers.splice(0, WRITES_PER_TURN)
    this.#writes = writers.length
    if (this.#writes > 0) this.#clock.defer(this.#onNextTurn)
    for (const resume of writers) resume()
  }
}
