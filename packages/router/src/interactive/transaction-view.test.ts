import { type Key, keyAfter, requestSlab } from '@cordillera/base'
import { type ScanBounds, type ScanEntry, type ScanPage, type Span, spanContains } from '@cordillera/ranges'
import * as fc from 'fast-check'
import { describe, expect, it, vi } from 'vitest'
import { isUnchanged } from './read-set.js'
import { SortedMap } from './sorted-map.js'
import { TransactionView } from './transaction-view.js'

const ALL: ScanBounds = { start: '', end: null, reverse: false, limit: 1, bytesMax: 1 << 20, values: true }
const VALUE = new Uint8Array(1)

/** Scans sorted entries with the same limits as the state store. */
function pageOf(sorted: readonly ScanEntry[], plan: ScanBounds): ScanPage {
  const within = sorted.filter(({ key }) => spanContains(plan, key))
  const entries: ScanEntry[] = []
  let bytes = 0
  for (const entry of plan.reverse ? within.reverse() : within) {
    bytes += entry.key.length + (plan.values ? entry.value.length : 0)
    if (entries.length === plan.limit || (bytes > plan.bytesMax && entries.length > 0)) return { entries, more: true }
    entries.push(plan.values ? entry : { ...entry, value: entry.value.subarray(0, 0) })
  }
  return { entries, more: false }
}

/** A serializable transaction on fixed entries. `reads` counts requests and returned entries. */
class TransactionFixture {
  reads = 0
  readonly stored: ScanEntry[]
  readonly get = async (key: Key) => {
    this.reads++
    return this.stored.find((entry) => entry.key === key)
  }
  readonly scan = async (plan: ScanBounds) => {
    const page = pageOf(this.stored, plan)
    this.reads += 1 + page.entries.length
    return { ...page, at: 5 }
  }
  readonly count = async (span: Span) => {
    this.reads++
    return this.stored.filter(({ key }) => spanContains(span, key)).length
  }
  readonly view = new TransactionView({
    at: 5,
    isolation: 'serializable',
    get: this.get,
    scan: this.scan,
    count: this.count,
  })

  constructor(keys: readonly Key[]) {
    this.stored = keys.toSorted().map((key) => ({ key, version: 1, value: VALUE }))
  }
}

it('keeps no more memory alive than the values that were written', async () => {
  const { view } = new TransactionFixture([])
  view.write('a', new Uint8Array(65_536).subarray(0, 100))
  expect((await view.get('a'))?.value.buffer.byteLength).toBe(100)
})

it('reads like a map that is copied for each snapshot, and records all that it depends on', async () => {
  const key = fc.constantFrom(...'abcdefghij', 'c\0', 'j\0')
  const plan = fc.record({
    ...{ start: fc.oneof(fc.constant(''), key), end: fc.option(key, { freq: 2 }) },
    ...{ reverse: fc.boolean(), values: fc.boolean() },
    ...{ limit: fc.integer({ min: 1, max: 6 }), bytesMax: fc.integer({ min: 1, max: 20 }) },
  })
  const step = fc.record({ key, length: fc.option(fc.nat(3), { freq: 2 }), plan, age: fc.nat(3) })
  const steps = fc.array(step, { maxLength: 30, size: 'max' })
  const matchesModel = fc.property(fc.uniqueArray(key), steps, async (keys, drawn) => {
    const { view, stored } = new TransactionFixture(keys)
    const model = new Map(stored.map((entry) => [entry.key, entry]))
    const snapshots = [{ written: view.written, entries: stored }]
    const seen: Key[] = []
    for (const { key, length, plan, age } of drawn) {
      const value = length === null ? undefined : Buffer.alloc(length, snapshots.length)
      view.write(key, value)
      if (value === undefined) model.delete(key)
      else model.set(key, { key, version: 0, value })
      expect((await view.get(key))?.value).toEqual(value)
      snapshots.push({ written: view.written, entries: [...model.keys()].sort().map((one) => model.get(one)!) })
      const { written, entries } = snapshots.at(-1 - age) ?? snapshots[0]!
      const [page, expected] = [await view.scan(plan, written), pageOf(entries, plan)]
      expect(page.entries).toEqual(expected.entries)
      if (expected.more || page.entries.length === 0) expect(page.more).toBe(expected.more)
      expect((await view.get(plan.start, written))?.value).toEqual(entries.find((one) => one.key === plan.start)?.value)
      seen.push(...page.entries.filter(({ version }) => version > 0).map((entry) => entry.key))
      if (!page.more && spanContains(plan, 'd\0')) seen.push('d\0')
    }
    const reads = view.end()?.reads ?? []
    for (const span of reads) expect(span.keys).toBe(keys.filter((one) => spanContains(span, one)).length)
    for (const one of seen) expect(reads.filter((span) => spanContains(span, one))).toHaveLength(1)
  })
  await fc.assert(matchesModel, { numRuns: 500 })
})

it('counts its own puts, deletes and adds, and records each counted span as a read', async () => {
  const key = fc.constantFrom(...'abcdefgh', 'c\0')
  const span = fc.record({ start: fc.oneof(fc.constant(''), key), end: fc.option(key, { freq: 2 }) })
  const step = fc.record({ key, change: fc.constantFrom(Buffer.from('1'), { by: 1 }, undefined), span, age: fc.nat(3) })
  const matchesModel = fc.property(fc.uniqueArray(key), fc.array(step, { minLength: 1 }), async (keys, steps) => {
    const { view } = new TransactionFixture(keys)
    const within = (all: readonly Key[], span: Span) => all.filter((one) => spanContains(span, one)).length
    const snapshots = [{ written: view.written, present: keys }]
    for (const { key, change, span, age } of steps) {
      view.write(key, change)
      const others = snapshots.at(-1)!.present.filter((one) => one !== key)
      snapshots.push({ written: view.written, present: change === undefined ? others : [...others, key] })
      const { written, present } = snapshots.at(-1 - age) ?? snapshots[0]!
      expect(await view.count(span, written)).toBe(within(present, span))
    }
    const { reads, mutations } = view.end()!
    for (const { span } of steps) expect(reads).toContainEqual({ ...span, keys: within(keys, span) })
    for (const { key, guard } of mutations.filter(({ kind }) => kind === 'add'))
      expect(guard !== undefined).toBe(steps.some(({ span }) => spanContains(span, key)))
  })
  await fc.assert(matchesModel, { numRuns: 300 })
})

it('a count fetches only the stored keys near its own writes', async () => {
  const fixture = new TransactionFixture(Array.from({ length: 9_000 }, (_, i) => `${1_000 + i}`))
  const { view } = fixture
  expect([await view.count(ALL), fixture.reads]).toEqual([9_000, 1])
  for (const key of ['1000', '1001', '9999']) view.write(key, undefined)
  for (const key of ['1002', '1002a']) view.write(key, VALUE)
  expect(await view.count(ALL)).toBe(8_998)
  expect(fixture.reads).toBeLessThan(1_100)
})

describe('the work of a transaction is linear in its size', () => {
  const keyOf = (i: number): Key => `${i}`.padStart(5, '0')

  const iterators = [
    [Map.prototype, Symbol.iterator],
    [SortedMap.prototype, 'within'],
  ] as unknown as [Record<PropertyKey, (...args: unknown[]) => Iterable<unknown>>, PropertyKey][]

  /** Counts reads of the store, changes of sorted maps, and steps through any kind of map. */
  async function workOf(size: number, step: (view: TransactionView, i: number) => Promise<unknown>): Promise<number> {
    const world = new TransactionFixture(Array.from({ length: size }, (_, i) => keyOf(i)))
    let work = 0
    const restores: (() => void)[] = []
    for (const [prototype, name] of iterators) {
      const original = prototype[name]!
      restores.push(() => (prototype[name] = original))
      prototype[name] = function* (...args: unknown[]) {
        for (const item of original.apply(this, args)) {
          work++
          yield item
        }
      }
    }
    const changes = vi.spyOn(SortedMap.prototype, 'with')
    try {
      for (let i = 0; i < size; i++) await step(world.view, i)
      expect(await isUnchanged(world.view.end()!.reads, { since: 5, at: 9 }, world)).toBe(true)
      return work + world.reads + changes.mock.calls.length
    } finally {
      changes.mockRestore()
      for (const restore of restores) restore()
    }
  }

  const pop = (reverse: boolean) => async (view: TransactionView) => {
    view.write((await view.scan({ ...ALL, reverse })).entries[0]!.key, undefined)
  }
  it.each<[string, (view: TransactionView, i: number) => Promise<unknown>]>([
    [
      'a put before each short scan',
      (view, i) => {
        view.write(`${keyOf(i)}+`, VALUE)
        return view.scan({ ...ALL, start: keyOf(i) })
      },
    ],
    [
      'a put before each read at a snapshot',
      (view, i) => {
        view.write(`${keyOf(i)}+`, VALUE)
        return view.get(keyOf(i), view.written)
      },
    ],
    ['deleting the first key again and again', pop(false)],
    ['deleting the last key again and again', pop(true)],
    [
      'a queue of its own puts',
      async (view, i) => {
        view.write(`q${keyOf(i)}`, VALUE)
        view.write((await view.scan({ ...ALL, start: 'q' })).entries[0]!.key, undefined)
      },
    ],
    [
      'clearing everything again and again',
      async (view, i) => {
        view.write(keyOf(i), VALUE)
        for (const { key } of (await view.scan({ ...ALL, limit: 4_096 })).entries) view.write(key, undefined)
      },
    ],
  ])('for %s', async (_, step) => {
    expect(await workOf(800, step)).toBeLessThan(4.5 * (await workOf(200, step)))
  })

  it('because validation reads overlapping spans once', async () => {
    const { view } = new TransactionFixture(['a', 'c', 'e'])
    view.write('x', VALUE)
    for (let i = 0; i < 100; i++) await view.scan({ ...ALL, start: `b${i}`, end: 'f', limit: 9 })
    for (const key of ['a', 'c', 'a']) await view.get(key)
    expect(view.end()!.reads).toEqual([
      { start: 'b0', end: 'f', keys: 2 },
      { start: 'a', end: keyAfter('a'), keys: 1 },
    ])
  })
})

it('keeps a sorted map balanced, so that sorted keys do not overflow the stack', () => {
  for (const keyOf of [(i: number) => `${100_000 + i}`, (i: number) => `${900_000 - i}`]) {
    let map = new SortedMap<number>()
    for (let i = 0; i < 30_000; i++) map = map.with(keyOf(i), i)
    for (let i = 1; i < 30_000; i++) map = map.with(keyOf(i), undefined)
    expect([...map.within(ALL)]).toMatchObject([{ key: keyOf(0), value: 0 }])
  }
})

describe('an addition', () => {
  const stored = [{ key: 'c', version: 3, value: Buffer.from('40'), expiresAt: 9_000 }]
  const viewOf = (isolation: 'snapshot' | 'serializable' = 'serializable') =>
    new TransactionView({
      at: 5,
      isolation,
      get: async (key) => stored.find((entry) => entry.key === key),
      scan: async (plan) => pageOf(stored, plan),
    })

  it('reads nothing, and has no condition', () => {
    const view = viewOf()
    view.writeAll([
      ['c', { by: 1 }, { ttlMs: 7 }],
      ['c', { by: 2 }],
    ])
    expect(view.end()).toEqual({ at: 5, mutations: [{ kind: 'add', key: 'c', by: 3, ttlMs: 7 }], reads: [] })
  })

  it.each(['snapshot', 'serializable'] as const)('shows its sum, and then conflicts under %s', async (isolation) => {
    const view = viewOf(isolation)
    view.write('c', { by: 2 }, { ttlMs: 1 })
    view.write('d', { by: -1 }, { ttlMs: 1 })
    const before = view.written
    view.write('c', { by: 100 })
    const { entries } = await view.scan({ ...ALL, limit: 10 }, before)
    expect(entries.map(({ key, value, expiresAt }) => [key, String(value), expiresAt])).toEqual([
      ['c', '42', 9_000],
      ['d', '-1', 1_005],
    ])
    expect(String((await view.get('c'))!.value)).toBe('142')
    expect(view.end()!.mutations.map(({ guard }) => guard)).toEqual([{ notAfter: 5 }, { notAfter: 5 }])
  })

  it('builds on an earlier put or delete, and buffers nothing if that is no counter', () => {
    const view = viewOf()
    view.writeAll([
      ['c', undefined],
      ['c', { by: 2 }],
      ['d', Buffer.from('text')],
    ])
    const fails = () =>
      view.writeAll([
        ['c', { by: 1 }],
        ['d', { by: 1 }],
      ])
    expect(fails).toThrow(expect.objectContaining({ code: 'NOT_AN_INTEGER', details: { storedKey: 'd' } }))
    expect(view.end()!.mutations[0]).toEqual({ kind: 'put', key: 'c', value: Buffer.from('2') })
  })
})

it('a large transaction copies its small values into shared buffers', () => {
  const { view } = new TransactionFixture([])
  const reused = new Uint8Array(1)
  for (let i = 0; i < 3_000; i++) view.write(`k${i}`, reused.fill(i))
  const values = view.end()!.mutations.flatMap((mutation) => (mutation.kind === 'put' ? [mutation.value] : []))
  expect(values.map(([byte]) => byte)).toEqual(Array.from({ length: 3_000 }, (_, i) => i % 256))
  expect(values[2_000]!.buffer).toBe(values[2_999]!.buffer)
})

it('leaves only its first few values in the slab of requests', () => {
  const { view } = new TransactionFixture([])
  const given = Array.from({ length: 20 }, (_, i) => {
    const value = requestSlab.copy(Uint8Array.of(i))
    view.write(`k${i}`, value)
    return value
  })
  const { mutations } = view.end()!
  expect(mutations.filter((mutation, i) => mutation.kind === 'put' && mutation.value === given[i])).toHaveLength(8)
})
