import { assert, countWhile, type MemoryReservation, type Version } from '@cordillera/base'
import { bytesOf, type ChangeItem, type ChangePage } from '../messages/change-page.js'
import { PAGE_BYTES } from '../messages/watch-rpcs.js'

/** Room for a few pages, so that a reader that is busy with one does not fall behind. */
const SPAN_BYTES_MAX = 4 * PAGE_BYTES

/** The recent items of all spans are a cache. It is charged, but trimmed instead of waiting. */
export class ChangeBufferBudget {
  /** The sum of the bytes of all `users`. */
  readonly held: MemoryReservation
  readonly users = new Set<RecentChangeBuffer>()
  readonly #bytesMax: number

  constructor(held: MemoryReservation, bytesMax: number) {
    this.held = held
    this.#bytesMax = Math.min(bytesMax, held.pool.node.bytesMax / 8)
  }

  get quotaBytes(): number {
    return Math.min(SPAN_BYTES_MAX, this.#bytesMax / Math.max(1, this.users.size))
  }

  /** Frees more than it must, so that it seldom has to. */
  makeRoom(grown: RecentChangeBuffer): void {
    if (grown.bytes > SPAN_BYTES_MAX) grown.trim(SPAN_BYTES_MAX / 2)
    if (this.held.bytes > this.#bytesMax) for (const user of this.users) user.trim(this.quotaBytes / 2)
  }
}

/** All items of a span after `since`, up to `through`. */
export class RecentChangeBuffer {
  /** Invariant: `since <= through`. Trimming raises it, and a page from the history lowers it. */
  since: Version
  /** It only rises. */
  through: Version
  /** The size of all events in `#items`. */
  bytes = 0
  readonly #memory: ChangeBufferBudget
  /** One item per version, ascending. Invariant: `since < version <= through`. */
  #items: ChangeItem[] = []

  constructor(memory: ChangeBufferBudget, since: Version) {
    this.#memory = memory
    this.since = since
    this.through = since
    memory.users.add(this)
  }

  append({ items, through }: ChangePage): void {
    assert((items[0]?.version ?? through) > this.through, 'a page continues the recent items')
    assert((items.at(-1)?.version ?? through) <= through, 'a page has no item beyond its end')
    for (const item of items) this.#items.push(item)
    this.through = through
    this.#count(items, 1)
  }

  /** Adds a page of the changes after `since`, if it reaches the items that are here. */
  tryPrepend(since: Version, { items, through }: ChangePage): void {
    if (since >= this.since || through < this.since) return
    const older = items.filter(({ version }) => version <= this.since)
    assert(older.length === 0 || older[0]!.version > since, 'a page has no item before its start')
    this.#items = older.concat(this.#items)
    this.since = since
    this.#count(older, 1)
  }

  tryRead(since: Version): ChangePage | undefined {
    if (since < this.since || since >= this.through) return undefined
    const all = this.#items
    const from = countWhile(all, ({ version }) => version <= since)
    let to = from
    for (let bytes = 0; to < all.length && bytes < PAGE_BYTES; to++) bytes += bytesOf(all[to]!.events)
    return { items: all.slice(from, to), through: to === all.length ? this.through : all[to - 1]!.version }
  }

  trim(bytesMax: number): void {
    let count = 0
    for (let { bytes } = this; bytes > bytesMax; count++) bytes -= bytesOf(this.#items[count]!.events)
    if (count === 0) return
    this.since = this.#items[count - 1]!.version
    this.#count(this.#items.splice(0, count), -1)
  }

  release(): void {
    this.trim(0)
    this.#memory.users.delete(this)
  }

  #count(items: readonly ChangeItem[], sign: 1 | -1): void {
    const bytes = sign * items.reduce((sum, { events }) => sum + bytesOf(events), 0)
    this.bytes += bytes
    this.#memory.held.charge(bytes)
    assert(this.bytes >= 0 && this.bytes <= this.#memory.held.bytes, 'the shared memory counts the items of every span')
  }
}
