import type { Socket } from 'node:net'
import { type Clock, CordilleraError } from '@cordillera/base'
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

/** The state that all watch streams of one server share. */
export class WatchStreams {
  readonly encoder = new ItemEncoder()
  readonly open = new Map<Socket, { stop(detail: string): void }>()
  readonly #clock: Clock
  readonly #limits: HttpLimits
  readonly #writers: (() => void)[] = []
  #writes = 0
  /** In the order in which they stalled. */
  readonly #stalled = new Map<Socket, readonly ServedWatchItem[]>()
  /** Counts the stalled readers of each item, because a shared item takes its memory only once. */
  readonly #holders = new Map<ServedWatchItem, number>()
  #stalledBytes = 0

  constructor(clock: Clock, limits: HttpLimits) {
    this.#clock = clock
    this.#limits = limits
  }

  /** Throws OVERLOADED if there is no room for another stream. */
  admit(): void {
    if (this.open.size < this.#limits.connectionsMax * CONNECTIONS_SHARE) return
    throw new CordilleraError('OVERLOADED', { detail: 'this node has too many watch streams; ask another node' })
  }

  /** Waits until a stream may write one chunk. Streams take turns in order. */
  turn(): Promise<void> | undefined {
    if (this.#writes === 0) this.#clock.defer(this.#onNextTurn)
    if (this.#writes++ < WRITES_PER_TURN) return undefined
    return new Promise((resolve) => this.#writers.push(resolve))
  }

  /** If stalled readers hold too much, disconnects those that have stalled for the longest. */
  onStalled(socket: Socket, items: readonly ServedWatchItem[]): void {
    this.#stalled.set(socket, items)
    for (const item of items) this.#count(item, 1)
    for (const oldest of this.#stalled.keys()) {
      if (oldest === socket || this.#stalledBytes <= this.#limits.heldBytesMax * STALLED_SHARE) return
      this.onUnstalled(oldest)
      oldest.destroy()
    }
  }

  onUnstalled(socket: Socket): void {
    for (const item of this.#stalled.get(socket) ?? []) this.#count(item, -1)
    this.#stalled.delete(socket)
  }

  #count(item: ServedWatchItem, change: 1 | -1): void {
    const before = this.#holders.get(item) ?? 0
    const after = before + change
    if (after === 0) this.#holders.delete(item)
    else this.#holders.set(item, after)
    if (before > 0 && after > 0) return
    for (const { key, value } of item.events) {
      // An event is held both as it is stored and as text.
      this.#stalledBytes += change * (2 * (key.length + value.length) + EVENT_OVERHEAD_BYTES)
    }
  }

  readonly #onNextTurn = (): void => {
    const writers = this.#writers.splice(0, WRITES_PER_TURN)
    this.#writes = writers.length
    if (this.#writes > 0) this.#clock.defer(this.#onNextTurn)
    for (const resume of writers) resume()
  }
}
