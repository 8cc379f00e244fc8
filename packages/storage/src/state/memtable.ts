import { assert, type Key, type RangeId, type Version } from '@cordillera/base'
import { type Descriptor, type Span, spansOverlap, type Write } from '@cordillera/ranges'
import { SortedRuns } from './sorted-runs.js'
import { hashOf, NOWHERE, type Place, WriteTable } from './write-table.js'

/** Estimated memory per write, in addition to key and value. */
export const ENTRY_OVERHEAD_BYTES = 96
/** How often an overwrite prunes its key's versions. This bounds the memory of hot keys. */
const WRITES_BETWEEN_CUTS = 64

/**
 * The writes between two flushes, including all versions visible at or above the safe point.
 *
 * Values are views into log entries. Keys are sorted on demand and per descriptor, so a scan sorts
 * only the ranges that it reads.
 */
export class Generation {
  readonly writes: WriteTable
  readonly #hashSeed: number
  readonly #orders = new Map<Descriptor, KeyOrder>()
  #bytes = 0
  #distinctBytes = 0
  #newestVersion: Version = 0
  #overwrites = 0

  /** Takes ownership of `writes`, which must be empty. */
  constructor(hashSeed: number, writes = new WriteTable()) {
    this.#hashSeed = hashSeed
    this.writes = writes
  }

  /** The size of all writes. Overwritten ones count, because they may still pin log entries. */
  get bytes(): number {
    return this.#bytes
  }

  /** The size of each key's newest version, which is the least that a flush writes. */
  get distinctBytes(): number {
    return this.#distinctBytes
  }

  get newestVersion(): Version {
    return this.#newestVersion
  }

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

  /** The key's newest write at or below `at`. `hash` comes from {@link hashOf}. */
  find(key: Key, hash: number, at: Version = Number.POSITIVE_INFINITY): Write | undefined {
    let place = this.writes.find(key, hash)
    while (place !== NOWHERE && this.writes.versionOf(place) > at) place = this.writes.olderOf(place)
    return place === NOWHERE ? undefined : this.writes.writeOf(place, key)
  }

  /** Disjoint sorted runs that contain all keys in the span, and possibly others. */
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

  /** The slot of each key's newest write, grouped by range. */
  placesByRange(): Map<RangeId, readonly PlaceList[]> {
    const byRange = new Map<RangeId, PlaceList[]>()
    for (const [{ rangeId }, { places }] of this.#orders) {
      const lists = byRange.get(rangeId)
      if (lists === undefined) byRange.set(rangeId, [places])
      else lists.push(places)
    }
    return byRange
  }

  /** Drops the key order and older versions. Only point reads work afterwards. */
  forgetOrder(): void {
    this.#orders.clear()
    const { writes } = this
    for (let place = writes.nextNewest(NOWHERE); place !== NOWHERE; place = writes.nextNewest(place))
      writes.forgetBehind(place)
  }

  /** Copies in the values of a later memtable. Both must already be caches. */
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

  /** Keeps the previous version if a snapshot may still need it. */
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

  /** Drops everything older than the newest version at or below the safe point. */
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

/** Scratch space, reused for every entry. */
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
  /** How many of the slots have been added to `sorted`. */
  sortedCount: number
  readonly sorted: SortedRuns
}
