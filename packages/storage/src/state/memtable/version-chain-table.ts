import { Buffer } from 'node:buffer'
import { copyKey, type Key, keyAt, NO_BYTES, Slab, type Version } from '@cordillera/base'
import { DELETED, ExpiringWrite, MvccWrite, OFFSETS, type PlainGroup } from '@cordillera/ranges'

/**
 * A write's offset in the table, in 8-byte units. A key's newest write always keeps its slot.
 * Layout: `f64 version, i32 source, i32 start, i32 end, i32 older, i32 keyLength, i32 hash`, a
 * spare byte and the key. Only newest writes have a hash and a key.
 */
export type Slot = number

export const NO_SLOT = -1

const UNIT_BYTES = 8
/** Field offsets, in 32-bit words. */
const SOURCE = 2
const START = 3
const END = 4
const OLDER = 5
/** {@link NOT_NEWEST} for older writes. */
const KEY_LENGTH = 6
const HASH = 7
const HEADER_UNITS = 4
const NOT_NEWEST = -1

/**
 * The first capacity, about 80 KiB in all. A small database stays small, and a busy one doubles it.
 */
const KEYS_MIN = 1024
/** Room for that many keys of up to 31 bytes. */
const UNITS_MIN = 8 * KEYS_MIN

/**
 * A hash table from keys to version chains. It lives in typed arrays, so that the garbage collector
 * has no object per write to trace. Values stay in their log entries, unless those are small.
 */
export class VersionChainTable {
  /** Open addressing, at most half full. A bucket is `hash, slot + 1`, with 0 for empty. */
  #buckets = new Int32Array(4 * KEYS_MIN)
  /** Views of the same memory. */
  #bytes = Buffer.allocUnsafeSlow(UNITS_MIN * UNIT_BYTES)
  #fields = new Int32Array(this.#bytes.buffer)
  #versions = new Float64Array(this.#bytes.buffer)
  #words = new DataView(this.#bytes.buffer)
  #end = 0
  /** Head of the free list, linked through `OLDER`. */
  #free: Slot = NO_SLOT
  #keyCount = 0
  /** The buffers that values point into, and their reference counts. */
  readonly #sources: (Buffer | undefined)[] = []
  readonly #uses: number[] = []
  /** Consecutive writes from one entry share their source. */
  #lastSource: Uint8Array | undefined
  /** Where {@link #lastSource}, or its copy, starts in the last of the sources. */
  #lastOffset = 0
  readonly #slab = new Slab()
  #pinnedBytes = 0
  /** Buffers with several log entries. Each of them counts only once. */
  #sharedBuffers = new WeakSet<ArrayBufferLike>()
  readonly #expiries = new Map<Slot, Version>()
  /** Receives prefetched words, so that the compiler cannot drop the loads. */
  #fetched = new Int32Array(0)

  get keyCount(): number {
    return this.#keyCount
  }

  get hasExpiries(): boolean {
    return this.#expiries.size > 0
  }

  /** Memory in use, excluding values. */
  get bytes(): number {
    return this.#bytes.length + this.#buckets.byteLength
  }

  /** The size of all buffers that values have pointed into. */
  get pinnedBytes(): number {
    return this.#pinnedBytes
  }

  /** For leak tests. */
  get heldSources(): number {
    return this.#sources.filter((source) => source !== undefined).length
  }

  /** Warms the CPU cache for {@link find}. In a tight loop, the cache misses overlap. */
  prefetch(hashes: Int32Array, count: number): void {
    const buckets = this.#buckets
    const fields = this.#fields
    const mask = buckets.length - 1
    if (count > this.#fetched.length) this.#fetched = new Int32Array(2 * count)
    const fetched = this.#fetched
    for (let i = 0; i < count; i++) fetched[i] = buckets[((hashes[i]! << 1) & mask) + 1]!
    for (let i = 0; i < count; i++) {
      const slot = fetched[i]! - 1
      if (slot !== NO_SLOT) fetched[i] = fields[2 * slot + KEY_LENGTH]!
    }
  }

  /** The key's newest write. All hashes for a table must use the same seed. */
  find(key: Key, hash: number): Slot {
    const buckets = this.#buckets
    const mask = buckets.length - 1
    for (let at = (hash << 1) & mask; ; at = (at + 2) & mask) {
      const slot = buckets[at + 1]! - 1
      if (slot === NO_SLOT) return NO_SLOT
      if (buckets[at] === hash && this.#isKeyOf(slot, key)) return slot
    }
  }

  /** False proves that no key with this hash is in the table. */
  hasHash(hash: number): boolean {
    const buckets = this.#buckets
    const mask = buckets.length - 1
    let at = (hash << 1) & mask
    while (buckets[at + 1] !== 0 && buckets[at] !== hash) at = (at + 2) & mask
    return buckets[at + 1] !== 0
  }

  /** Adds a key that is not in the table yet. */
  add(key: Key, hash: number, write: MvccWrite): Slot {
    const slot = this.#addSlot(key.length, hash)
    copyKey(key, this.#bytes, keyStartOf(slot))
    this.#put(slot, write)
    return slot
  }

  /** Like {@link add}, for the mutation at `index` of a group. */
  addFrom({ source, words, offsets }: PlainGroup, index: number, hash: number, version: Version): Slot {
    const at = index * OFFSETS.count
    const keyStart = offsets[at + OFFSETS.keyStart]!
    const keyEnd = offsets[at + OFFSETS.keyEnd]!
    const slot = this.#addSlot(keyEnd - keyStart, hash)
    const shift = keyStartOf(slot) - keyStart
    let from = keyStart
    for (; from + 4 <= keyEnd; from += 4) this.#words.setInt32(from + shift, words.getInt32(from, true), true)
    for (; from < keyEnd; from++) this.#bytes[from + shift] = source[from]!
    this.#putValue(slot, version, source, offsets[at + OFFSETS.valueStart]!, offsets[at + OFFSETS.valueEnd]!)
    return slot
  }

  /** Stores a newer write in `slot`, and moves the previous one down the version chain. */
  supersede(slot: Slot, write: MvccWrite): void {
    const older = this.#takeFree()
    const fields = this.#fields
    const [from, to] = [2 * slot, 2 * older]
    fields[to + SOURCE] = fields[from + SOURCE]!
    fields[to + START] = fields[from + START]!
    fields[to + END] = fields[from + END]!
    fields[to + OLDER] = fields[from + OLDER]!
    fields[to + KEY_LENGTH] = NOT_NEWEST
    this.#versions[older] = this.#versions[slot]!
    if (this.#expiries.size > 0) this.#moveExpiry(slot, older)
    fields[from + OLDER] = older
    this.#put(slot, write)
  }

  /** Stores a newer write in `slot`, and drops all older versions. */
  replace(slot: Slot, write: MvccWrite): void {
    this.dropOlder(slot)
    this.#release(slot)
    this.#put(slot, write)
  }

  dropOlder(slot: Slot): void {
    const fields = this.#fields
    let at = fields[2 * slot + OLDER]!
    fields[2 * slot + OLDER] = NO_SLOT
    while (at !== NO_SLOT) {
      this.#release(at)
      const next = fields[2 * at + OLDER]!
      fields[2 * at + OLDER] = this.#free
      this.#free = at
      at = next
    }
  }

  versionOf(slot: Slot): Version {
    return this.#versions[slot]!
  }

  valueLengthOf(slot: Slot): number {
    const field = 2 * slot
    return Math.max(0, this.#fields[field + END]! - this.#fields[field + START]!)
  }

  isTombstone(slot: Slot): boolean {
    return this.#fields[2 * slot + SOURCE] === NO_SLOT
  }

  /** Whether the write is a put without an expiry. */
  isPermanent(slot: Slot): boolean {
    return !this.isTombstone(slot) && !this.#expiries.has(slot)
  }

  olderOf(slot: Slot): Slot {
    return this.#fields[2 * slot + OLDER]!
  }

  /** Valid only for a key's newest write. */
  hashOf(slot: Slot): number {
    return this.#fields[2 * slot + HASH]!
  }

  /** Valid only for a key's newest write. */
  keyLengthOf(slot: Slot): number {
    return this.#fields[2 * slot + KEY_LENGTH]!
  }

  /** Valid only for a key's newest write. */
  keyOf(slot: Slot): Key {
    const start = keyStartOf(slot)
    return keyAt(this.#bytes, start, start + this.keyLengthOf(slot))
  }

  /** Like `tag + keyOf(slot)` for one character, but V8 need not copy the key again to read it. */
  taggedKeyOf(slot: Slot, tag: Key): Key {
    const start = keyStartOf(slot)
    this.#bytes[start - 1] = tag.charCodeAt(0)
    return keyAt(this.#bytes, start - 1, start + this.keyLengthOf(slot))
  }

  /** Undefined for a tombstone. */
  valueAt(slot: Slot): Uint8Array | undefined {
    const field = 2 * slot
    const start = this.#fields[field + START]!
    const end = this.#fields[field + END]!
    if (end > start) return this.#sources[this.#fields[field + SOURCE]!]!.subarray(start, end)
    return end === DELETED ? undefined : NO_BYTES
  }

  expiryOf(slot: Slot): Version | undefined {
    return this.#expiries.size === 0 ? undefined : this.#expiries.get(slot)
  }

  writeOf(slot: Slot, key: Key): MvccWrite {
    const field = 2 * slot
    const version = this.#versions[slot]!
    const held = this.#fields[field + SOURCE]!
    if (held === NO_SLOT) return MvccWrite.of(key, version, undefined)
    const source = this.#sources[held]!
    const start = this.#fields[field + START]!
    const end = this.#fields[field + END]!
    const expiresAt = this.expiryOf(slot)
    if (expiresAt === undefined) return new MvccWrite(key, version, source, start, end)
    return new ExpiringWrite(key, version, source, start, end, expiresAt)
  }

  /** Empties the table but keeps its memory. */
  clear(): void {
    this.#buckets.fill(0)
    this.#end = 0
    this.#free = NO_SLOT
    this.#keyCount = 0
    this.#sources.length = 0
    this.#uses.length = 0
    this.#lastSource = undefined
    this.#pinnedBytes = 0
    this.#sharedBuffers = new WeakSet()
    this.#expiries.clear()
  }

  #isKeyOf(slot: Slot, key: Key): boolean {
    const { length } = key
    if (this.#fields[2 * slot + KEY_LENGTH] !== length) return false
    const bytes = this.#bytes
    const start = keyStartOf(slot)
    for (let i = 0; i < length; i++) if (bytes[start + i] !== key.charCodeAt(i)) return false
    return true
  }

  /** The caller must fill in the key and the write. */
  #addSlot(keyLength: number, hash: number): Slot {
    if (4 * this.#keyCount >= this.#buckets.length) this.#growBuckets()
    const slot = this.#take(HEADER_UNITS + Math.ceil((1 + keyLength) / UNIT_BYTES))
    this.#fields[2 * slot + HASH] = hash
    this.#fields[2 * slot + KEY_LENGTH] = keyLength
    this.#fields[2 * slot + OLDER] = NO_SLOT
    this.#occupy(hash, slot)
    this.#keyCount++
    return slot
  }

  #put(slot: Slot, { version, source, start, end, expiresAt }: MvccWrite): void {
    if (expiresAt !== undefined) this.#expiries.set(slot, expiresAt)
    this.#putValue(slot, version, source, start, end)
  }

  #putValue(slot: Slot, version: Version, source: Uint8Array, start: number, end: number): void {
    const field = 2 * slot
    const isDeletion = end === DELETED
    this.#versions[slot] = version
    this.#fields[field + SOURCE] = isDeletion ? NO_SLOT : this.#use(source)
    const offset = isDeletion ? 0 : this.#lastOffset
    this.#fields[field + START] = offset + start
    this.#fields[field + END] = offset + end
  }

  /** Counts one more value in the source, and returns its number. */
  #use(source: Uint8Array): number {
    if (source !== this.#lastSource) this.#retain(source)
    const held = this.#sources.length - 1
    this.#uses[held]!++
    return held
  }

  /**
   * Retains the underlying buffer, once for consecutive views of it.
   *
   * A small source is copied, because it shares its buffer with bytes that die sooner. Charging for
   * that buffer would not do: its contents differ between runs, and a simulation must not depend on
   * them.
   */
  #retain(source: Uint8Array): void {
    this.#lastSource = source
    const isSmall = source.length <= this.#slab.sharedBytesMax
    const { buffer, byteOffset } = isSmall ? this.#slab.copy(source) : source
    this.#lastOffset = byteOffset
    const last = this.#sources.length - 1
    const isRetained = this.#sources[last]?.buffer === buffer
    if (isSmall) this.#pinnedBytes += source.length
    else if (!isRetained && !this.#sharedBuffers.has(buffer)) {
      this.#pinnedBytes += buffer.byteLength
      if (buffer.byteLength > 2 * source.length) this.#sharedBuffers.add(buffer)
    }
    if (isRetained) return
    if (this.#uses[last] === 0) this.#sources[last] = undefined
    this.#sources.push(Buffer.from(buffer))
    this.#uses.push(0)
  }

  #release(slot: Slot): void {
    const source = this.#fields[2 * slot + SOURCE]!
    if (source !== NO_SLOT && --this.#uses[source]! === 0 && source < this.#sources.length - 1)
      this.#sources[source] = undefined
    if (this.#expiries.size > 0) this.#expiries.delete(slot)
  }

  #moveExpiry(from: Slot, to: Slot): void {
    const expiresAt = this.#expiries.get(from)
    if (expiresAt === undefined) return
    this.#expiries.delete(from)
    this.#expiries.set(to, expiresAt)
  }

  #takeFree(): Slot {
    const free = this.#free
    if (free === NO_SLOT) return this.#take(HEADER_UNITS)
    this.#free = this.#fields[2 * free + OLDER]!
    return free
  }

  #take(units: number): Slot {
    const slot = this.#end
    this.#end += units
    if (this.#end > this.#versions.length) {
      const bytes = Buffer.allocUnsafeSlow(2 * this.#end * UNIT_BYTES)
      this.#bytes.copy(bytes)
      this.#bytes = bytes
      this.#fields = new Int32Array(bytes.buffer)
      this.#versions = new Float64Array(bytes.buffer)
      this.#words = new DataView(bytes.buffer)
    }
    return slot
  }

  #occupy(hash: number, slot: Slot): void {
    const buckets = this.#buckets
    const mask = buckets.length - 1
    let at = (hash << 1) & mask
    while (buckets[at + 1] !== 0) at = (at + 2) & mask
    buckets[at] = hash
    buckets[at + 1] = slot + 1
  }

  #growBuckets(): void {
    const before = this.#buckets
    this.#buckets = new Int32Array(2 * before.length)
    for (let at = 0; at < before.length; at += 2) {
      if (before[at + 1] !== 0) this.#occupy(before[at]!, before[at + 1]! - 1)
    }
  }
}

function keyStartOf(slot: Slot): number {
  return (slot + HEADER_UNITS) * UNIT_BYTES + 1
}
