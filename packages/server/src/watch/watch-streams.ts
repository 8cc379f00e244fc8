import type { Socket } from 'node:net'
import { type Clock, CordilleraError } from '@cordillera/base'
import type { Logins } from '../access/logins.js'
import { type HttpLimits, SMALL_BYTES } from '../limits.js'
import type { ServedWatchItem } from '../served-node.js'
import { ItemEncoder } from './item-encoder.js'

/** One change can wake thousands of streams. Raft and other requests must run in between. */
const WRITES_PER_TURN = 64
/** Streams never become idle, so they must leave some connections to other requests. */
const CONNECTIONS_SHARE = 0.75
/** Unsent items may take this share of `heldBytesMax`, on top of the budget for requests. */
const UNSENT_SHARE = 0.5
const EVENT_OVERHEAD_BYTES = 256
/** How many of a user's streams read existing entries at once. Pages of small values then fit. */
const LISTINGS_MAX = 32
/** After this long, a page that waits for a range or for its client lets the next stream begin. */
const LISTING_MS = 1_000
/** A user may have this many streams for each one that is still free. */
const USER_FACTOR = 3

/** The streams of one user. Without logins, there is one for everybody. */
interface Reader {
  streams: number
  /** The items that each stream is sending, oldest first. */
  readonly sending: Map<Socket, readonly ServedWatchItem[]>
  /** Those of `sending` whose client does not read, in the order in which they stalled. */
  readonly stalled: Set<Socket>
  readonly unsent: UnsentItems
  /** Invariant: it equals `LISTINGS_MAX` while a stream waits to list. */
  listings: number
  readonly waitingToList: Map<Socket, () => void>
}

function newReader(): Reader {
  const unsent = new UnsentItems()
  return { streams: 0, sending: new Map(), stalled: new Set(), unsent, listings: 0, waitingToList: new Map() }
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
  readonly #unsent = new UnsentItems()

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
    const reader = this.#byUser.get(user) ?? newReader()
    reader.streams++
    this.#byUser.set(user, reader)
    this.#bySocket.set(socket, reader)
    this.open.set(socket, stream)
    socket.once('close', () => {
      this.release(socket)
      reader.waitingToList.delete(socket)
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

  /**
   * Runs `sendPage` when it is this stream's turn to list existing entries. Streams do not share
   * those pages, so thousands that begin at once would overflow the allowance. Stays pending if the
   * socket closes first.
   */
  async list<T>(socket: Socket, sendPage: () => Promise<T>): Promise<T> {
    const reader = this.#bySocket.get(socket)
    if (reader === undefined) throw new CordilleraError('CLOSED')
    if (reader.listings < LISTINGS_MAX) reader.listings++
    else await new Promise<void>((resolve) => reader.waitingToList.set(socket, resolve))
    const sent = sendPage()
    await new Promise<void>((resolve) => {
      const timer = this.#clock.after(LISTING_MS, resolve)
      const onEnded = (): void => {
        timer.cancel()
        resolve()
      }
      sent.then(onEnded, onEnded)
    })
    const [next] = reader.waitingToList
    if (next === undefined) reader.listings--
    else {
      reader.waitingToList.delete(next[0])
      next[1]()
    }
    return sent
  }

  /**
   * Counts the items until {@link release}. If they do not fit, the user who holds the most loses
   * streams, the stalled ones first. If that is the socket's own user and none has stalled, this
   * throws OVERLOADED.
   */
  hold(socket: Socket, items: readonly ServedWatchItem[]): void {
    const reader = this.#bySocket.get(socket)
    if (reader === undefined || items.reduce((sum, item) => sum + bytesOf(item), 0) <= SMALL_BYTES) return
    const before = this.#unsent.bytes
    reader.sending.set(socket, items)
    reader.unsent.count(items, 1)
    this.#unsent.count(items, 1)
    const limit = this.#limits.heldBytesMax * UNSENT_SHARE
    while (this.#unsent.bytes > Math.max(before, limit)) {
      // One version may be larger than any limit, and must still arrive.
      const largest = this.#unsent.findLargest()
      if (this.#unsent.bytesBesides(largest) <= limit) return
      const most = this.#findGreediest(reader, largest)
      const [loser] = most === reader || most.stalled.size > 0 ? most.stalled : most.sending.keys()
      this.release(loser ?? socket)
      if (loser === undefined) {
        const detail = 'this node has no memory left for the events; resume the watch later, or on another node'
        throw new CordilleraError('OVERLOADED', { detail })
      }
      loser.destroy()
    }
  }

  release(socket: Socket): void {
    const reader = this.#bySocket.get(socket)
    const items = reader?.sending.get(socket)
    if (reader === undefined || items === undefined) return
    reader.sending.delete(socket)
    reader.stalled.delete(socket)
    reader.unsent.count(items, -1)
    this.#unsent.count(items, -1)
  }

  onStalled(socket: Socket): void {
    const reader = this.#bySocket.get(socket)
    if (reader?.sending.has(socket)) reader.stalled.add(socket)
  }

  onUnstalled(socket: Socket): void {
    this.#bySocket.get(socket)?.stalled.delete(socket)
  }

  /** In a tie, `asking` is the greediest. */
  #findGreediest(asking: Reader, exempt: ServedWatchItem | undefined): Reader {
    let most = asking
    for (const other of this.#byUser.values()) {
      if (other.unsent.bytesBesides(exempt) > most.unsent.bytesBesides(exempt)) most = other
    }
    return most
  }

  readonly #onNextTurn = (): void => {
    const writers = this.#writers.splice(0, WRITES_PER_TURN)
    this.#writes = writers.length
    if (this.#writes > 0) this.#clock.defer(this.#onNextTurn)
    for (const resume of writers) resume()
  }
}

/** Counts the streams that send each item, because a shared item takes its memory only once. */
class UnsentItems {
  bytes = 0
  readonly #items = new Map<ServedWatchItem, { readonly bytes: number; streams: number }>()

  count(items: readonly ServedWatchItem[], change: 1 | -1): void {
    for (const item of items) {
      const known = this.#items.get(item) ?? { bytes: bytesOf(item), streams: 0 }
      if (known.streams === 0 || known.streams + change === 0) this.bytes += change * known.bytes
      known.streams += change
      if (known.streams === 0) this.#items.delete(item)
      else this.#items.set(item, known)
    }
  }

  /** In a tie, returns the oldest. */
  findLargest(): ServedWatchItem | undefined {
    let largest: ServedWatchItem | undefined
    let mostBytes = 0
    for (const [item, { bytes }] of this.#items) if (bytes > mostBytes) [largest, mostBytes] = [item, bytes]
    return largest
  }

  bytesBesides(item: ServedWatchItem | undefined): number {
    return this.bytes - ((item && this.#items.get(item)?.bytes) ?? 0)
  }
}

function bytesOf({ events }: ServedWatchItem): number {
  let bytes = 0
  for (const { key, value } of events) bytes += key.length + value.length + EVENT_OVERHEAD_BYTES
  return bytes
}
