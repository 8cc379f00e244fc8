import type { Socket } from 'node:net'
import {
  type Clock,
  CordilleraError,
  isWithinQuota,
  type MemoryPool,
  type MemoryReservation,
  Semaphore,
  SMALL_CALL_BYTES,
  waitAtMost,
} from '@cordillera/base'
import type { WatchItem } from '@cordillera/router'
import { WatchItemEncoder } from './watch-item-encoder.js'

/** One change can wake thousands of streams. Raft and other requests must run in between. */
const WRITES_PER_TURN = 64
/** Streams never become idle, so they must leave some connections to other requests. */
const CONNECTIONS_FRACTION = 0.75
/** An estimate of the objects of an event, so that tiny events are not free. */
const EVENT_OVERHEAD_BYTES = 256
/** How many of a user's streams read existing entries at once. Pages of small values then fit. */
const LISTINGS_MAX = 32
/** After this long, a page that waits for a range or for its client lets the next stream begin. */
const LISTING_MS = 1_000

export interface OpenStream {
  readonly socket: Socket
  /** Undefined without logins. */
  readonly user: string | undefined
  stop(detail: string): void
}

/** An item takes its memory only once, however many streams send it. The first of them pays. */
interface UnsentItem {
  readonly bytes: number
  readonly streams: Set<OpenStream>
  memory: MemoryReservation | undefined
}

/**
 * The state that all watch streams of one server share. Streams last for days, and thousands wake
 * at once, so they have other limits than requests.
 */
export class WatchStreamRegistry {
  readonly encoder = new WatchItemEncoder()
  readonly open = new Map<Socket, OpenStream>()
  readonly #clock: Clock
  readonly #budget: MemoryPool
  readonly #streamsMax: number
  readonly #writers: (() => void)[] = []
  #writes = 0
  readonly #byUser = new Map<string | undefined, { streams: number; readonly listings: Semaphore }>()
  readonly #unsent = new Map<WatchItem, UnsentItem>()

  constructor(clock: Clock, budget: MemoryPool, connectionsMax: number) {
    this.#clock = clock
    this.#budget = budget
    this.#streamsMax = Math.ceil(connectionsMax * CONNECTIONS_FRACTION)
  }

  /** Counts the stream until {@link remove}. Throws OVERLOADED if its user has too many. */
  add(stream: OpenStream): void {
    const own = this.#byUser.get(stream.user) ?? { streams: 0, listings: new Semaphore(LISTINGS_MAX) }
    if (!isWithinQuota(stream.user === undefined ? 0 : own.streams, this.#streamsMax - this.open.size - 1)) {
      throw new CordilleraError('OVERLOADED', { detail: 'this node has too many watch streams; ask another node' })
    }
    own.streams++
    this.#byUser.set(stream.user, own)
    this.open.set(stream.socket, stream)
  }

  remove({ socket, user }: OpenStream): void {
    if (this.open.delete(socket) && --this.#byUser.get(user)!.streams === 0) this.#byUser.delete(user)
  }

  /** Waits until a stream may write one chunk. Streams take turns in order. */
  turn(): Promise<void> | undefined {
    if (this.#writes === 0) this.#clock.defer(this.#onNextTurn)
    if (this.#writes++ < WRITES_PER_TURN) return undefined
    return new Promise((resolve) => this.#writers.push(resolve))
  }

  /**
   * Runs `sendPage` when it is this stream's turn to list existing entries. Streams do not share
   * those pages, so thousands that begin at once would overflow the budget.
   */
  async list<T>(stream: OpenStream, sendPage: () => Promise<T>): Promise<T> {
    let sent!: Promise<T>
    await this.#byUser.get(stream.user)!.listings.run(() => {
      sent = sendPage()
      return waitAtMost(this.#clock, LISTING_MS, sent)
    })
    return sent
  }

  /** Counts the items, or throws OVERLOADED. Either way, {@link release} must follow. */
  hold(stream: OpenStream, items: readonly WatchItem[]): void {
    if (items.reduce((sum, item) => sum + bytesOf(item), 0) <= SMALL_CALL_BYTES) return
    for (const item of items) {
      const unsent = this.#unsent.get(item) ?? { bytes: bytesOf(item), streams: new Set(), memory: undefined }
      unsent.memory ??= this.#tryPay(stream, unsent.bytes)
      if (unsent.memory === undefined) {
        const detail = 'this node has no memory left for the events; resume the watch later, or on another node'
        throw new CordilleraError('OVERLOADED', { detail })
      }
      unsent.streams.add(stream)
      this.#unsent.set(item, unsent)
    }
  }

  /** If the stream paid for an item, the next one does. A stream that cannot is disconnected. */
  release(stream: OpenStream, items: readonly WatchItem[]): void {
    for (const item of items) {
      const unsent = this.#unsent.get(item)
      if (unsent === undefined) continue
      const [payer] = unsent.streams
      unsent.streams.delete(stream)
      const [next] = unsent.streams
      if (payer !== stream || (next !== undefined && next.user === stream.user)) continue
      unsent.memory?.close()
      for (const heir of unsent.streams) {
        unsent.memory = this.#tryPay(heir, unsent.bytes)
        if (unsent.memory !== undefined) break
        unsent.streams.delete(heir)
        heir.socket.destroy()
      }
      if (unsent.streams.size === 0) this.#unsent.delete(item)
    }
  }

  #tryPay({ user }: OpenStream, bytes: number): MemoryReservation | undefined {
    const memory = this.#budget.open(user)
    // One version may be larger than any limit, and must still arrive.
    if (memory.tryHold(Math.min(bytes, this.#budget.callBytesMax))) return memory
    this.#budget.stats.refused++
    return undefined
  }

  readonly #onNextTurn = (): void => {
    const writers = this.#writers.splice(0, WRITES_PER_TURN)
    this.#writes = writers.length
    if (this.#writes > 0) this.#clock.defer(this.#onNextTurn)
    for (const resume of writers) resume()
  }
}

function bytesOf({ events }: WatchItem): number {
  let bytes = 0
  for (const { key, value } of events) bytes += key.length + value.length + EVENT_OVERHEAD_BYTES
  return bytes
}
