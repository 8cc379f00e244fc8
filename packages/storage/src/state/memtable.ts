import { assert, type Key, type RangeId, type Version } from '@cordillera/base'
import { type Descriptor, type Span, spansOverlap, type Write } from '@cordillera/ranges'
import { SortedRuns } from './sorted-runs.js'
import { hashOf, NOWHERE, type Place, WriteTable } from './write-table.js'

/** What a write costs beside key and value: an estimate. */
export const ENTRY_OVERHEAD_BYTES = 96
/** A key that is overwritten all the time has what is behind it cut so often. */
const WRITES_BETWEEN_CUTS = 64

/**
 * The versions of every key written between two cuts, the newest first; of the others, those that a snapshot at or above
 * the safe point may still see, and possibly some more.
 *
 * Values are views of the entries they came in and are never changed. The order of keys is kept apart for every
 * descriptor under which they were written, so that a scan sorts the keys of the ranges that it looks at alone.
 */
export class Generation {
  readonly writes: WriteTable
  readonly #hashSeed: number
  readonly #orders = new Map<Descriptor, KeyOrder>()
  #bytes = 0
  #distinctBytes = 0
  #newestVersion: Version = 0
  #overwrites = 0

  /** `writes` is empty, and nobody else's. */
  constructor(hashSeed: number, writes = new WriteTable()) {
    this.#hashSeed = hashSeed
    this.writes = writes
  }

  /**
   * Keys and values ever written to this generation, with overhead. What was overwritten still counts: it may share
   * its memory with something that was not, and the log that holds it waits for the flush all the same.
   */
  get bytes(): number {
    return this.#bytes
  }

  /** The newest version of every key, with overhead: what a flush of this generation writes at least. */
  get distinctBytes(): number {
    return this.#distinctBytes
  }

  /** No version here is above it. */
  get newestVersion(): Version {
    return this.#newestVersion
  }

  /** Versions of a key rise. */
  write(descriptor: Descriptor, writes: readonly Write[], safePoint: Version): void {
    const table = this.writes
    const order = this.#order(descriptor)
    const hashes = hashesOf(writes, this.#hashSeed)
    table.fetch(hashes, writes.length)
    let bytes = 0
    let overwrittenBytes = 0
    for (let i = 0; i < writes.length; i++) {
      const newest = writes[i]!
      const { key, version } = newest
      const hash = hashes[i]!
      const place = table.find(key, hash)
      if (place === NOWHERE) {
        order.places.push(table.add(key, hash, newest))
      } else {
        overwrittenBytes += ENTRY_OVERHEAD_BYTES + key.length + table.valueLengthOf(place)
        this.#overwrite(place, newest, safePoint)
      }
      if (version > this.#newestVersion) this.#newestVersion = version
      bytes += ENTRY_OVERHEAD_BYTES + key.length + newest.valueLength
    }
    this.#bytes += bytes
    this.#distinctBytes += bytes - overwrittenBytes
  }

  /** The newest write of the key at or below `at`; undefined when all are above it. `hash` is {@link hashOf} the key. */
  find(key: Key, hash: number, at: Version = Number.POSITIVE_INFINITY): Write | undefined {
    let place = this.writes.find(key, hash)
    while (place !== NOWHERE && this.writes.versionOf(place) > at) place = this.writes.olderOf(place)
    return place === NOWHERE ? undefined : this.writes.writeOf(place, key)
  }

  /** Ascending runs that together hold every key of the span, and maybe keys outside. No key twice. */
  runsOver(span: Span): (readonly Key[])[] {
    const runs: (readonly Key[])[] = []
    for (const [descriptor, order] of this.#orders) {
      if (!spansOverlap(descriptor, span)) continue
      const { places, sorted } = order
      for (; order.sortedCount < places.length; order.sortedCount++)
        sorted.add(this.writes.keyOf(places[order.sortedCount]!))
      runs.push(...sorted.settled())
    }
    return runs
  }

  /** Where the newest writes of all keys are, by the range that they were written to: lists, no key twice. */
  placesByRange(): Map<RangeId, readonly PlaceList[]> {
    const byRange = new Map<RangeId, PlaceList[]>()
    for (const [{ rangeId }, { places }] of this.#orders) {
      const lists = byRange.get(rangeId)
      if (lists === undefined) byRange.set(rangeId, [places])
      else lists.push(places)
    }
    return byRange
  }

  /** Gives up the order, and all versions but the newest: only point reads of those from now on. */
  forgetOrder(): void {
    this.#orders.clear()
    const { writes } = this
    for (let place = writes.nextNewest(NOWHERE); place !== NOWHERE; place = writes.nextNewest(place))
      writes.forgetBehind(place)
  }

  /** Takes over the values of a later generation. Both must have forgotten their order. */
  absorb(later: Generation): void {
    const { writes } = later
    for (let place = writes.nextNewest(NOWHERE); place !== NOWHERE; place = writes.nextNewest(place)) {
      const key = writes.keyOf(place)
      const hash = hashOf(key, this.#hashSeed)
      const before = this.writes.find(key, hash)
      if (before === NOWHERE) this.writes.add(key, hash, writes.writeOf(place, key))
      else this.writes.replace(before, writes.writeOf(place, key))
    }
    this.#bytes += later.bytes
  }

  /** Keeps what `newest` supersedes if a snapshot may still see that. */
  #overwrite(place: Place, newest: Write, safePoint: Version): void {
    const { writes } = this
    assert(newest.version > writes.versionOf(place), 'the versions of a key rise')
    if (newest.version <= safePoint) {
      writes.replace(place, newest)
      return
    }
    if (writes.versionOf(place) <= safePoint) writes.forgetBehind(place)
    writes.supersede(place, newest)
    if (++this.#overwrites % WRITES_BETWEEN_CUTS === 0) this.#cutBehind(place, safePoint)
  }

  /** Forgets what no snapshot at or above the safe point can see: what is behind the first version at or below it. */
  #cutBehind(newest: Place, safePoint: Version): void {
    const { writes } = this
    let place = newest
    while (place !== NOWHERE && writes.versionOf(place) > safePoint) place = writes.olderOf(place)
    if (place !== NOWHERE) writes.forgetBehind(place)
  }

  #order(descriptor: Descriptor): KeyOrder {
    let order = this.#orders.get(descriptor)
    if (order === undefined) {
      order = { places: [], sortedCount: 0, sorted: new SortedRuns() }
      this.#orders.set(descriptor, order)
    }
    return order
  }
}

/** Of one entry at a time; used again for the next. */
let hashes = new Int32Array(1024)

function hashesOf(writes: readonly Write[], seed: number): Int32Array {
  if (writes.length > hashes.length) hashes = new Int32Array(2 * writes.length)
  for (let i = 0; i < writes.length; i++) hashes[i] = hashOf(writes[i]!.key, seed)
  return hashes
}

export type PlaceList = readonly Place[]

/** The keys that were written under a descriptor. */
interface KeyOrder {
  readonly places: Place[]
  /** So many of them are in `sorted`: those that a scan has asked for. */
  sortedCount: number
  readonly sorted: SortedRuns
}
