import { Buffer } from 'node:buffer'
import { type Key, seededHashOfKey } from '@cordillera/base'
import { MvccWrite } from '@cordillera/ranges'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { NO_SLOT, type Slot, VersionChainTable } from './version-chain-table.js'

/** `forget` drops a key's older versions. */
type Step = readonly [how: 'supersede' | 'replace' | 'forget', key: number, value: Value]
/** Null deletes. A TTL of 0 never expires. A shared value uses the previous value's buffer. */
type Value = readonly [text: string | null, ttlMs: number, isShared: boolean]

const step = fc.tuple(
  fc.constantFrom('supersede' as const, 'replace' as const, 'forget' as const),
  fc.nat(40),
  fc.tuple(fc.option(fc.string({ maxLength: 6 })), fc.nat(2), fc.boolean()),
)

const SEED = 7
/** Distinct keys with varied lengths and bytes. */
const KEYS: readonly Key[] = Array.from({ length: 41 }, (_, i) => String.fromCharCode(i * 6).repeat(i % 5) + i)

/** A table and its naive model, a map of version lists. */
class TableAndModel {
  readonly table = new VersionChainTable()
  #twin = new Map<Key, unknown[]>()
  #version = 0
  #buffer = Buffer.alloc(0)
  readonly #hashOf: (key: Key) => number

  constructor(hashOfKey: (key: Key) => number) {
    this.#hashOf = hashOfKey
  }

  take([how, at, value]: Step): void {
    const key = KEYS[at]!
    const hash = this.#hashOf(key)
    const slot = this.table.find(key, hash)
    const before = this.#twin.get(key) ?? []
    expect(slot === NO_SLOT).toBe(before.length === 0)
    if (how === 'forget') {
      if (slot === NO_SLOT) return
      this.table.dropOlder(slot)
      this.#twin.set(key, before.slice(0, 1))
      return
    }
    const write = this.#write(key, value)
    if (slot === NO_SLOT) this.table.add(key, hash, write)
    else this.table[how](slot, write)
    this.#twin.set(key, [factsOf(write), ...(how === 'supersede' ? before : [])])
  }

  #write(key: Key, [text, ttlMs, isShared]: Value): MvccWrite {
    const version = ++this.#version
    if (text === null) return MvccWrite.of(key, version, undefined)
    const [from, bytes] = [isShared ? this.#buffer.length : 0, Buffer.from(text)]
    if (!isShared || this.#buffer.buffer.byteLength < from + bytes.length)
      this.#buffer = Buffer.from(new ArrayBuffer(64), 0, 0)
    const start = this.#buffer.length
    this.#buffer = Buffer.from(this.#buffer.buffer, 0, start + bytes.length)
    bytes.copy(this.#buffer, start)
    return MvccWrite.of(key, version, this.#buffer.subarray(start), ttlMs === 0 ? undefined : ttlMs)
  }

  check(): void {
    const found = new Map<Key, unknown[]>()
    for (const key of this.#twin.keys()) {
      const slot = this.table.find(key, this.#hashOf(key))
      expect(this.table.keyOf(slot)).toBe(key)
      found.set(key, this.#versionsOf(slot, key))
    }
    expect(found).toEqual(this.#twin)
    expect(this.table.keyCount).toBe(this.#twin.size)
  }

  #versionsOf(newest: Slot, key: Key): unknown[] {
    const facts = []
    for (let slot = newest; slot !== NO_SLOT; slot = this.table.olderOf(slot)) {
      const write = this.table.writeOf(slot, key)
      expect(this.table.versionOf(slot)).toBe(write.version)
      expect(this.table.valueLengthOf(slot)).toBe(write.valueLength)
      facts.push(factsOf(write))
    }
    return facts
  }

  clear(): void {
    this.table.clear()
    this.#twin = new Map()
  }
}

function factsOf({ key, version, value, expiresAt }: MvccWrite): unknown {
  return { key, version, value: value === undefined ? null : Buffer.from(value).toString(), expiresAt }
}

describe('VersionChainTable', () => {
  it('matches a map of lists, also after clear()', async () => {
    const steps = fc.array(step, { maxLength: 200, size: 'max' })
    await fc.assert(
      fc.property(steps, steps, fc.boolean(), (first, second, areAllAlike) => {
        const twins = new TableAndModel((key) => (areAllAlike ? 1 : seededHashOfKey(key, SEED)))
        for (const each of first) twins.take(each)
        twins.check()
        twins.clear()
        twins.check()
        for (const each of second) twins.take(each)
        twins.check()
      }),
    )
  })

  it.each([0, 24])('separates keys that collide under another seed, with %i more bytes', (padding) => {
    const byHash = new Map<number, Key>()
    const pairs: [Key, Key][] = []
    for (let i = 1; i < 1 << 18; i++) {
      const words = [Math.imul(i, 0x9e3779b1), Math.imul(i, 0x85ebca6b) ^ (i << 7)]
      const key = Buffer.from(new Int32Array(words).buffer).toString('latin1') + 'x'.repeat(padding)
      const hash = seededHashOfKey(key, 0)
      const other = byHash.get(hash)
      if (other !== undefined) pairs.push([key, other])
      byHash.set(hash, key)
    }
    expect(pairs.length).toBeGreaterThan(0)
    for (const [one, other] of pairs) {
      const seeds = Array.from({ length: 1_000 }, (_, i) => Math.imul(i + 1, 0x9e3779b1))
      expect(
        seeds.filter((seed) => seededHashOfKey(one, seed) === seededHashOfKey(other, seed)).length,
      ).toBeLessThanOrEqual(1)
    }
  })

  it('releases the buffers of overwritten values', () => {
    const table = new VersionChainTable()
    const hash = seededHashOfKey('a', SEED)
    const valueAt = (i: number): Buffer => Buffer.alloc(10_000, `${i}`)
    const slot = table.add('a', hash, MvccWrite.of('a', 1, valueAt(1)))
    for (let version = 2; version <= 100; version++) table.replace(slot, MvccWrite.of('a', version, valueAt(version)))
    expect(table.heldSources).toBe(1)
  })

  it('grows with its keys', () => {
    const table = new VersionChainTable()
    const keyAt = (i: number): Key => `key ${i}`.padEnd(60, '.')
    const value = Buffer.from('value')
    for (let i = 0; i < 20_000; i++)
      table.add(keyAt(i), seededHashOfKey(keyAt(i), SEED), MvccWrite.of(keyAt(i), i + 1, value))
    expect(table.keyCount).toBe(20_000)
    for (let i = 0; i < 20_000; i++) {
      const key = keyAt(i)
      const slot = table.find(key, seededHashOfKey(key, SEED))
      expect([table.keyOf(slot), table.versionOf(slot)]).toEqual([key, i + 1])
    }
    expect(table.find('key', seededHashOfKey('key', SEED))).toBe(NO_SLOT)
  })

  it('reuses slots when a key is overwritten repeatedly', () => {
    const table = new VersionChainTable()
    const slot = table.add('a', seededHashOfKey('a', SEED), MvccWrite.of('a', 1, Buffer.from('0')))
    for (let version = 2; version < 5_000; version++) {
      if (version % 10 === 0) table.dropOlder(slot)
      table.supersede(slot, MvccWrite.of('a', version, Buffer.from(`${version}`)))
    }
    expect(table.bytes).toBe(new VersionChainTable().bytes)
  })
})
