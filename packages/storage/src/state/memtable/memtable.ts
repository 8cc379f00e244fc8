import { assert, type Key, type RangeId, seededHashOfKey, type Version } from '@cordillera/base'
import {
  type Descriptor,
  type EntryWrites,
  type MvccWrite,
  type PlainGroup,
  PlainWrites,
  type SafePoint,
  type Span,
  spansOverlap,
} from '@cordillera/ranges'
import { SpanSizeSample } from '../span-size-sample.js'
import { SortedRuns } from './sorted-runs.js'
import { NO_SLOT, type Slot, VersionChainTable } from './version-chain-table.js'

/** Estimated memory per write, in addition to key and value. */
export const ENTRY_OVERHEAD_BYTES = 96
/** One in this many overwrites prunes its key's versions, which bounds the memory of hot keys. */
const OVERWRITES_PER_PRUNE = 64
/** A memtable may pin this much of the log without counting it. */
const PINNED_BYTES_FREE = 4 << 20

/**
 * The writes between two flushes, including all versions visible at or above the safe point.
 *
 * Values are views into log entries, or into copies of small ones. Keys are sorted on demand and
 * per descriptor, so a scan sorts only the ranges that it reads.
 */
export class Memtable {
  readonly writes: VersionChainTable
  /** Counts the first write of each key. */
  readonly sizes = new SpanSizeSample()
  readonly #hashSeed: number
  readonly #orders = new Map<Descriptor, KeyOrder>()
  #bytes = 0
  #pinnedBytes = 0
  #distinctBytes = 0
  #newestVersion: Version = 0
  #overwrites = 0

  /** Takes ownership of `writes`, which must be empty. */
  constructor(hashSeed: number, writes = new VersionChainTable()) {
    this.#hashSeed = hashSeed
    this.writes = writes
  }

  /**
   * The size of all writes, even overwritten ones, or of the log entries that they pin if that is
   * more. A tiny value pins its whole entry, including commands whose conditions failed.
   */
  get bytes(): number {
    return Math.max(this.#bytes, this.#pinnedBytes - PINNED_BYTES_FREE)
  }

  /** The least that a flush writes: each key's newest version, and all versions in held spans. */
  get distinctBytes(): number {
    return this.#distinctBytes
  }

  get newestVersion(): Version {
    return this.#newestVersion
  }

  write(descriptor: Descriptor, writes: EntryWrites, safePoint: SafePoint): void {
    const { slots } = this.#order(descriptor)
    if (writes instanceof PlainWrites) {
      for (const { group, version } of writes.groups) this.#writeGroup(slots, group, version, safePoint)
    } else {
      const hashes = hashesOf(writes, this.#hashSeed)
      this.writes.prefetch(hashes, writes.length)
      for (let i = 0; i < writes.length; i++) this.#write(slots, writes[i]!, hashes[i]!, safePoint)
    }
    this.#pinnedBytes = this.writes.pinnedBytes
  }

  /** Copies a new key straight from the log entry. Only one that may be here becomes a string. */
  #writeGroup(slots: Slot[], group: PlainGroup, version: Version, safePoint: SafePoint): void {
    const table = this.writes
    const { length } = group
    const hashes = group.hashKeys(roomForHashes(length), this.#hashSeed)
    table.prefetch(hashes, length)
    for (let i = 0; i < length; i++) {
      const hash = hashes[i]!
      if (table.hasHash(hash)) {
        this.#write(slots, group.writeAt(i, version), hash, safePoint)
        continue
      }
      const slot = table.addFrom(group, i, hash, version)
      const bytes = table.keyLengthOf(slot) + table.valueLengthOf(slot)
      slots.push(slot)
      if (!this.sizes.trySkip(bytes)) this.sizes.add(group.keyAt(i), bytes)
      this.#count(version, bytes)
    }
  }

  #write(slots: Slot[], newest: MvccWrite, hash: number, safePoint: SafePoint): void {
    const table = this.writes
    const { key } = newest
    const bytes = key.length + newest.valueLength
    const slot = table.find(key, hash)
    if (slot === NO_SLOT) {
      slots.push(table.add(key, hash, newest))
      this.sizes.add(key, bytes)
    } else {
      const oldest = safePoint.at(key)
      if (oldest === safePoint.highest)
        this.#distinctBytes -= ENTRY_OVERHEAD_BYTES + key.length + table.valueLengthOf(slot)
      this.#overwrite(slot, newest, oldest)
    }
    this.#count(newest.version, bytes)
  }

  #count(version: Version, keyAndValueBytes: number): void {
    if (version > this.#newestVersion) this.#newestVersion = version
    this.#bytes += ENTRY_OVERHEAD_BYTES + keyAndValueBytes
    this.#distinctBytes += ENTRY_OVERHEAD_BYTES + keyAndValueBytes
  }

  /** The key's newest write at or below `at`. `hash` comes from {@link seededHashOfKey}. */
  find(key: Key, hash: number, at: Version = Number.POSITIVE_INFINITY): MvccWrite | undefined {
    let slot = this.writes.find(key, hash)
    while (slot !== NO_SLOT && this.writes.versionOf(slot) > at) slot = this.writes.olderOf(slot)
    return slot === NO_SLOT ? undefined : this.writes.writeOf(slot, key)
  }

  /** Disjoint sorted runs that contain all keys in the span, and possibly others. */
  runsOver(span: Span): (readonly Key[])[] {
    const runs: (readonly Key[])[] = []
    for (const [descriptor, order] of this.#orders) {
      if (!spansOverlap(descriptor, span)) continue
      const { slots, sorted } = order
      for (; order.sortedCount < slots.length; order.sortedCount++)
        sorted.add(this.writes.keyOf(slots[order.sortedCount]!))
      runs.push(...sorted.settled())
    }
    return runs
  }

  /** The slot of each key's newest write, grouped by range. */
  slotsByRange(): Map<RangeId, readonly SlotList[]> {
    const byRange = new Map<RangeId, SlotList[]>()
    for (const [{ rangeId }, { slots }] of this.#orders) {
      const lists = byRange.get(rangeId)
      if (lists === undefined) byRange.set(rangeId, [slots])
      else lists.push(slots)
    }
    return byRange
  }

  /** Keeps the previous version if a snapshot may still need it. */
  #overwrite(slot: Slot, newest: MvccWrite, safePoint: Version): void {
    const { writes } = this
    assert(newest.version > writes.versionOf(slot), 'the versions of a key rise')
    if (newest.version <= safePoint) {
      writes.replace(slot, newest)
      return
    }
    if (writes.versionOf(slot) <= safePoint) writes.dropOlder(slot)
    writes.supersede(slot, newest)
    if (++this.#overwrites % OVERWRITES_PER_PRUNE === 0) this.#prune(slot, safePoint)
  }

  /** Drops everything older than the newest version at or below the safe point. */
  #prune(newest: Slot, safePoint: Version): void {
    const { writes } = this
    let slot = newest
    while (slot !== NO_SLOT && writes.versionOf(slot) > safePoint) slot = writes.olderOf(slot)
    if (slot !== NO_SLOT) writes.dropOlder(slot)
  }

  #order(descriptor: Descriptor): KeyOrder {
    let order = this.#orders.get(descriptor)
    if (order === undefined) {
      order = { slots: [], sortedCount: 0, sorted: new SortedRuns() }
      this.#orders.set(descriptor, order)
    }
    return order
  }
}

/** Scratch space, reused for every entry. */
let scratchHashes = new Int32Array(1024)

function roomForHashes(count: number): Int32Array {
  if (count > scratchHashes.length) scratchHashes = new Int32Array(2 * count)
  return scratchHashes
}

function hashesOf(writes: readonly MvccWrite[], seed: number): Int32Array {
  const hashes = roomForHashes(writes.length)
  for (let i = 0; i < writes.length; i++) hashes[i] = seededHashOfKey(writes[i]!.key, seed)
  return hashes
}

export type SlotList = readonly Slot[]

/** The keys that were written under a descriptor. */
interface KeyOrder {
  readonly slots: Slot[]
  /** How many of the slots have been added to `sorted`. */
  sortedCount: number
  readonly sorted: SortedRuns
}
