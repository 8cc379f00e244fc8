import { Buffer } from 'node:buffer'
import type { Key, Version } from '@cordillera/base'
import { ExpiringWrite, Write } from '@cordillera/ranges'

/**
 * A write's offset in the table, in 8-byte units. A key's newest write always keeps its slot.
 * Layout: `f64 version, i32 source, i32 start, i32 end, i32 older, i32 keyLength`, 4 bytes of
 * padding, and the key (newest writes only).
 */
export type Place = number

export const NOWHERE = -1

const UNIT_BYTES = 8
/** Field offsets, in 32-bit words. */
const SOURCE = 2
const START = 3
const END = 4
const OLDER = 5
/** {@link NOT_NEWEST} for older writes. */
const KEY_LENGTH = 6
const HEADER_UNITS = 4
const NOT_NEWEST = -1

const KEYS_MIN = 1024
const UNITS_MIN = 8 * KEYS_MIN

/** Not cryptographic, but keys crafted to collide under one seed do not collide under others. */
export function hashOf(key: Key, seed: number): number {
  let hash = seed
  for (let i = 0; i < key.length; i++) {
    hash = Math.imul(hash ^ key.charCodeAt(i), 0x01000193)
    hash ^= hash >>> 15
  }
  hash = Math.imul(hash, 0x2c1b3c6d)
  return hash ^ (hash >>> 13)
}

export class WriteTable {
  /** Open addressing, at most half full. A bucket is `hash, slot + 1`, with 0 for empty. */
  #buckets = new Int32Array(4 * KEYS_MIN)
  /** Views of the same memory. */
  #bytes = Buffer.allocUnsafeSlow(UNITS_MIN * UNIT_BYTES)
  #fields = new Int32Array(this.#bytes.buffer)
  #versions = new Float64Array(this.#bytes.buffer)
  #end = 0
  /** Head of the free list, linked through `OLDER`. */
  #free: Place = NOWHERE
  #keyCount = 0
  /** The buffers that values point into, and their reference counts. */
  #sources: (Buffer | undefined)[] = []
  #uses: number[] = []
  /** Consecutive writes from one entry share their source. */
  #lastSource: Uint8Array | undefined
  readonly #expiries = new Map<Place, Version>()
  /** Receives prefetched words, so that the compiler cannot drop the loads. */
  #fetched = new Int32Array(0)

  get keyCount(): number {
    return this.#keyCount
  }

  /** Memory in use, excluding values. */
  get bytes(): number {
    return this.#bytes.length + this.#buckets.byteLength
  }

  /** For leak tests. */
  get heldSources(): number {
    return this.#sources.filter((source) => source !== undefined).length
  }

  /** Warms the CPU cache for {@link find}. In a tight loop, the cache misses overlap. */
  fetch(hashes: Int32Array, count: number): void {
    const buckets = this.#buckets
    const fields = this.#fields
    const mask = buckets.length - 1
    if (count > this.#fetched.length) this.#fetched = new Int32Array(2 * count)
    const fetched = this.#fetched
    for (let i = 0; i < count; i++) fetched[i] = buckets[((hashes[i]! << 1) & mask) + 1]!
    for (let i = 0; i < count; i++) {
      const place = fetched[i]! - 1
      if (place !== NOWHERE) fetched[i] = fields[2 * place + KEY_LENGTH]!
    }
  }

  /** The key's newest write. All hashes for a table must use the same seed. */
  find(key: Key, hash: number): Place {
    const buckets = this.#buckets
    const mask = buckets.length - 1
    for (let at = (hash << 1) & mask; ; at = (at + 2) & mask) {
      const place = buckets[at + 1]! - 1
      if (place === NOWHERE) return NOWHERE
      if (buckets[at] === hash && this.#isKeyOf(place, key)) return place
    }
  }

  /** Adds a key that is not in the table yet. */
  add(key: Key, hash: number, write: Write): Place {
    if (4 * this.#keyCount >= this.#buckets.length) this.#growBuckets()
    const { length } = key
    const place = this.#take(HEADER_UNITS + Math.ceil(length / UNIT_BYTES))
    const start = (place + HEADER_UNITS) * UNIT_BYTES
    const bytes = this.#bytes
    for (let i = 0; i < length; i++) bytes[start + i] = key.charCodeAt(i)
    this.#fields[2 * place + KEY_LENGTH] = length
    this.#fields[2 * place + OLDER] = NOWHERE
    this.#put(place, write)
    this.#occupy(hash, place)
    this.#keyCount++
    return place
  }

  /** Stores a newer write in `slot`, and moves the previous one down the version chain. */
  supersede(place: Place, write: Write): void {
    const older = this.#takeFree()
    const fields = this.#fields
    const [from, to] = [2 * place, 2 * older]
    fields[to + SOURCE] = fields[from + SOURCE]!
    fields[to + START] = fields[from + START]!
    fields[to + END] = fields[from + END]!
    fields[to + OLDER] = fields[from + OLDER]!
    fields[to + KEY_LENGTH] = NOT_NEWEST
    this.#versions[older] = this.#versions[place]!
    if (this.#expiries.size > 0) this.#moveExpiry(place, older)
    fields[from + OLDER] = older
    this.#put(place, write)
  }

  /** Stores a newer write in `slot`, and drops all older versions. */
  replace(place: Place, write: Write): void {
    this.forgetBehind(place)
    this.#letGo(place)
    this.#put(place, write)
  }

  forgetBehind(place: Place): void {
    const fields = this.#fields
    let at = fields[2 * place + OLDER]!
    fields[2 * place + OLDER] = NOWHERE
    while (at !== NOWHERE) {
      this.#letGo(at)
      const next = fields[2 * at + OLDER]!
      fields[2 * at + OLDER] = this.#free
      this.#free = at
      at = next
    }
  }

  /** Iterates over each key's newest write. Starts and ends with {@link NO_SLOT}. */
  nextNewest(before: Place): Place {
    const fields = this.#fields
    const keyLength = before === NOWHERE ? 0 : fields[2 * before + KEY_LENGTH]!
    let place = before === NOWHERE ? 0 : before + HEADER_UNITS + Math.ceil(keyLength / UNIT_BYTES)
    while (place < this.#end && fields[2 * place + KEY_LENGTH] === NOT_NEWEST) place += HEADER_UNITS
    return place < this.#end ? place : NOWHERE
  }

  versionOf(place: Place): Version {
    return this.#versions[place]!
  }

  valueLengthOf(place: Place): number {
    const field = 2 * place
    return Math.max(0, this.#fields[field + END]! - this.#fields[field + START]!)
  }

  olderOf(place: Place): Place {
    return this.#fields[2 * place + OLDER]!
  }

  /** Valid only for a key's newest write. */
  keyOf(place: Place): Key {
    const start = (place + HEADER_UNITS) * UNIT_BYTES
    return this.#bytes.toString('latin1', start, start + this.#fields[2 * place + KEY_LENGTH]!)
  }

  writeOf(place: Place, key: Key): Write {
    const field = 2 * place
    const version = this.#versions[place]!
    const held = this.#fields[field + SOURCE]!
    if (held === NOWHERE) return Write.of(key, version, undefined)
    const source = this.#sources[held]!
    const start = this.#fields[field + START]!
    const end = this.#fields[field + END]!
    const expiresAt = this.#expiries.size === 0 ? undefined : this.#expiries.get(place)
    if (expiresAt === undefined) return new Write(key, version, source, start, end)
    return new ExpiringWrite(key, version, source, start, end, expiresAt)
  }

  /** Empties the table but keeps its memory. */
  clear(): void {
    this.#buckets.fill(0)
    this.#end = 0
    this.#free = NOWHERE
    this.#keyCount = 0
    this.#sources = []
    this.#uses = []
    this.#lastSource = undefined
    this.#expiries.clear()
  }

  #isKeyOf(place: Place, key: Key): boolean {
    const { length } = key
    if (this.#fields[2 * place + KEY_LENGTH] !== length) return false
    const bytes = this.#bytes
    const start = (place + HEADER_UNITS) * UNIT_BYTES
    for (let i = 0; i < length; i++) if (bytes[start + i] !== key.charCodeAt(i)) return false
    return true
  }

  #put(place: Place, write: Write): void {
    const field = 2 * place
    const fields = this.#fields
    this.#versions[place] = write.version
    const { expiresAt } = write
    if (expiresAt !== undefined) this.#expiries.set(place, expiresAt)
    if (write.isDeletion) {
      fields[field + SOURCE] = NOWHERE
      fields[field + START] = 0
      fields[field + END] = write.end
      return
    }
    const { source } = write
    if (source !== this.#lastSource) this.#hold(source)
    const held = this.#sources.length - 1
    this.#uses[held]!++
    fields[field + SOURCE] = held
    fields[field + START] = source.byteOffset + write.start
    fields[field + END] = source.byteOffset + write.end
  }

  /** Retains the underlying buffer, once for consecutive views of it. */
  #hold(source: Uint8Array): void {
    this.#lastSource = source
    const { buffer } = source
    const last = this.#sources.length - 1
    if (this.#sources[last]?.buffer === buffer) return
    if (this.#uses[last] === 0) this.#sources[last] = undefined
    this.#sources.push(Buffer.from(buffer))
    this.#uses.push(0)
  }

  #letGo(place: Place): void {
    const source = this.#fields[2 * place + SOURCE]!
    if (source !== NOWHERE && --this.#uses[source]! === 0 && source < this.#sources.length - 1)
      this.#sources[source] = undefined
    if (this.#expiries.size > 0) this.#expiries.delete(place)
  }

  #moveExpiry(from: Place, to: Place): void {
    const expiresAt = this.#expiries.get(from)
    if (expiresAt === undefined) return
    this.#expiries.delete(from)
    this.#expiries.set(to, expiresAt)
  }

  #takeFree(): Place {
    const free = this.#free
    if (free === NOWHERE) return this.#take(HEADER_UNITS)
    this.#free = this.#fields[2 * free + OLDER]!
    return free
  }

  #take(units: number): Place {
    const place = this.#end
    this.#end += units
    if (this.#end > this.#versions.length) {
      const bytes = Buffer.allocUnsafeSlow(2 * this.#end * UNIT_BYTES)
      this.#bytes.copy(bytes)
      this.#bytes = bytes
      this.#fields = new Int32Array(bytes.buffer)
      this.#versions = new Float64Array(bytes.buffer)
    }
    return place
  }

  #occupy(hash: number, place: Place): void {
    const buckets = this.#buckets
    const mask = buckets.length - 1
    let at = (hash << 1) & mask
    while (buckets[at + 1] !== 0) at = (at + 2) & mask
    buckets[at] = hash
    buckets[at + 1] = place + 1
  }

  #growBuckets(): void {
    const before = this.#buckets
    this.#buckets = new Int32Array(2 * before.length)
    for (let at = 0; at < before.length; at += 2) {
      if (before[at + 1] !== 0) this.#occupy(before[at]!, before[at + 1]! - 1)
    }
  }
}
