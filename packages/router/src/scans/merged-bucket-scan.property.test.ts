import { CordilleraError, type Key, keyFromBytes, prefixEnd } from '@cordillera/base'
import type { ScanEntry, ScanPlan, ScanResult } from '@cordillera/ranges'
import * as fc from 'fast-check'
import { describe, expect, it, vi } from 'vitest'
import { MergedBucketScan, type MergedBucketScanPlan } from './merged-bucket-scan.js'
import { MultiRangeScan } from './multi-range-scan.js'
import type { PageSource, ScanReadAhead } from './scan-read-ahead.js'

/**
 * Compares merged scans with a sorted list, for any page sizes, reply order and range boundaries.
 */
type Outcome = ScanResult | CordilleraError

const PREFIXES = ['k\x010', 'k\x011', 'k\x012', 'k\x01f']

interface Store {
  readonly entries: readonly ScanEntry[]
  /** Range boundaries. No page crosses one. */
  borders: readonly Key[]
}

/** Holds replies until the test releases them, and counts requests. */
class FakePageSource implements PageSource {
  readonly activeReadAheads = new Set<ScanReadAhead>()
  readonly awaited = new Set<unknown>()
  readonly held: (() => void)[] = []
  asked = 0
  entriesRead = 0
  heldMax = 0
  fails = false
  readonly #store: Store

  constructor(store: Store) {
    this.#store = store
  }

  tryClip(span: ScanPlan): ScanPlan {
    const { borders } = this.#store
    const start = span.reverse ? (borders.findLast((b) => span.end === null || b < span.end) ?? '') : span.start
    const end = span.reverse ? span.end : (borders.find((b) => b > span.start) ?? null)
    return {
      ...span,
      start: start > span.start ? start : span.start,
      end: end !== null && (span.end === null || end < span.end) ? end : span.end,
    }
  }

  abandon(dones: Iterable<object>): void {
    for (const done of dones) this.awaited.delete(done)
  }

  readonly readPage: PageSource['readPage'] = (span, _deadlineMs, done) => {
    this.asked++
    this.awaited.add(done)
    const clipped = this.tryClip(span)
    this.held.push(() => {
      this.awaited.delete(done)
      if (this.fails) return done(new CordilleraError('SNAPSHOT_EXPIRED'), 'moved')
      if (this.tryClip(clipped).end !== clipped.end || this.tryClip(clipped).start !== clipped.start)
        return done(undefined, 'moved')
      const inside = this.#store.entries.filter(
        ({ key }) => key >= clipped.start && (clipped.end === null || key < clipped.end),
      )
      if (span.reverse) inside.reverse()
      const entries: ScanEntry[] = []
      let bytes = 0
      for (const entry of inside) {
        bytes += entry.key.length + entry.value.length
        if (entries.length >= span.limit || (entries.length > 0 && bytes > span.bytesMax)) break
        entries.push(entry)
      }
      this.entriesRead += entries.length
      done(undefined, {
        span: clipped,
        page: { kind: 'scanned', entries, more: entries.length < inside.length },
      } as never)
    })
    this.heldMax = Math.max(this.heldMax, this.held.length)
  }
}

function run(plan: MergedBucketScanPlan, pages: FakePageSource, pick: (n: number) => number = () => 0): Outcome {
  const outcomes: Outcome[] = []
  new MergedBucketScan({
    plan,
    at: 77,
    deadlineMs: 5,
    pages,
    onEnd: (outcome) => {
      expect([pages.awaited.size, pages.activeReadAheads.size]).toEqual([0, 0])
      outcomes.push(outcome)
    },
  }).begin()
  while (pages.held.length > 0) pages.held.splice(pick(pages.held.length), 1)[0]!()
  expect(outcomes).toHaveLength(1)
  return outcomes[0]!
}

const suffix = fc.uint8Array({ maxLength: 4, max: 255 }).map(keyFromBytes)
const entry = fc.tuple(fc.constantFrom(...PREFIXES), suffix, fc.integer({ min: 0, max: 30 }))
const plan = fc.record({
  start: fc.oneof(fc.constant(''), suffix),
  end: fc.option(suffix),
  reverse: fc.boolean(),
  values: fc.constant(true),
  limit: fc.integer({ min: 1, max: 20 }),
  bytesMax: fc.integer({ min: 1, max: 200 }),
})

function storeOf(rows: readonly [Key, Key, number][], borders: readonly Key[]): Store {
  // As in a real keyspace, each key is in only one bucket.
  const bySuffix = new Map(rows.map(([prefix, key, size]) => [key, { prefix, size }]))
  const entries = Array.from(bySuffix, ([key, { prefix, size }]) => {
    return { key: prefix + key, version: 1, value: Buffer.alloc(size) }
  })
  // Neighbouring keys that the scan must not return.
  for (const key of ['k\x01', 'k\x013', 'k\x01g', 'k\x02']) entries.push({ key, version: 1, value: Buffer.alloc(1) })
  return { entries: entries.sort((a, b) => (a.key < b.key ? -1 : 1)), borders: [...borders].sort() }
}

function expected({ entries }: Store, { start, end, reverse, limit, bytesMax }: MergedBucketScanPlan): ScanResult {
  const inside = entries
    .filter(({ key }) => PREFIXES.includes(key.slice(0, 3)))
    .map((one) => ({ one, key: one.key.slice(3) }))
    .filter(({ key }) => key >= start && (end === null || key < end))
    .sort((a, b) => (a.key < b.key ? -1 : 1))
  if (reverse) inside.reverse()
  const page: ScanEntry[] = []
  let bytes = 0
  for (const { one } of inside) {
    bytes += one.key.length + one.value.length
    if (page.length >= limit || (page.length > 0 && bytes > bytesMax)) break
    page.push(one)
  }
  return { at: 77, entries: page, more: page.length < inside.length }
}

describe('a merged scan', () => {
  it('matches the scan of a sorted list', async () => {
    await fc.assert(
      fc.property(
        fc.array(entry, { maxLength: 60 }),
        fc.array(
          fc.tuple(fc.constantFrom(...PREFIXES), suffix).map(([p, s]) => p + s),
          { maxLength: 5 },
        ),
        plan,
        fc.iterator(fc.nat(), { minLength: Infinity }),
        (rows, borders, parts, picks) => {
          const store = storeOf(rows, borders)
          const chosen = { ...parts, prefixes: PREFIXES, at: 0 }
          const outcome = run(chosen, new FakePageSource(store), (n) => picks.next().value! % n)
          expect(outcome).toEqual(expected(store, chosen))
        },
      ),
    )
  })

  it('matches it too while many small ranges split and merge', async () => {
    const prefix = PREFIXES[0]!
    const borders = fc.array(suffix, { minLength: 20, maxLength: 60 }).map((all) => all.map((s) => prefix + s).sort())
    await fc.assert(
      fc.property(
        fc.array(entry),
        borders,
        borders,
        plan,
        fc.iterator(fc.nat(), { minLength: Infinity }),
        (rows, a, b, parts, picks) => {
          const store = storeOf(
            rows.map(([, key, size]) => [prefix, key, size]),
            a,
          )
          const chosen = { ...parts, prefixes: [prefix], at: 0 }
          const outcome = run(chosen, new FakePageSource(store), (n) => {
            if (picks.next().value! % 10 === 3) store.borders = store.borders === b ? a : b
            return picks.next().value! % n
          })
          expect(outcome).toEqual(expected(store, chosen))
        },
      ),
    )
  })

  const numbered = (count: number, prefixOf: (i: number) => Key, size = 0): Store =>
    storeOf(
      Array.from({ length: count }, (_, i) => [prefixOf(i), String(i).padStart(6, '0'), size] as [Key, Key, number]),
      [],
    )
  const whole = { prefixes: PREFIXES, start: '', end: null, reverse: false, values: true, bytesMax: 8 << 20, at: 0 }

  it('reads evenly spread keys in one round, with little excess', () => {
    const pages = new FakePageSource(numbered(3000, (i) => PREFIXES[i % 4]!))
    const outcome = run({ ...whole, limit: 1000 }, pages) as ScanResult
    expect(outcome.entries).toHaveLength(1000)
    expect([pages.asked, pages.heldMax]).toEqual([4, 4])
    expect(pages.entriesRead).toBeLessThan(1_210)
  })

  it('needs few rounds if all keys are in one bucket', () => {
    const pages = new FakePageSource(numbered(10_000, () => PREFIXES[2]!))
    const outcome = run({ ...whole, limit: 10_000 }, pages) as ScanResult
    expect([outcome.entries.length, outcome.more]).toEqual([10_000, false])
    expect(pages.asked).toBeLessThan(4 + 3)
    const limited = new FakePageSource(numbered(10_000, () => PREFIXES[2]!))
    expect(run({ ...whole, limit: 16 }, limited)).toMatchObject({ more: true })
    expect(limited.entriesRead).toBeLessThan(16 * 2)
  })

  it('divides the byte limit among the buckets', () => {
    const pages = new FakePageSource(numbered(400, (i) => PREFIXES[i % 4]!, 1_000))
    const outcome = run({ ...whole, limit: 1_000, bytesMax: 100_000 }, pages) as ScanResult
    expect([outcome.entries.length, outcome.more]).toEqual([99, true])
    expect(pages.entriesRead).toBeLessThan(99 * 2.5)
  })

  it('asks once for a page that its byte limit ends', () => {
    const pages = new FakePageSource(numbered(400, () => PREFIXES[0]!, 1_000))
    const plan = { ...whole, start: PREFIXES[0]!, limit: 1_000, bytesMax: 100_000 }
    const onEnd = vi.fn()
    new MultiRangeScan({ plan, at: 77, deadlineMs: 5, pages, onEnd }).begin()
    pages.held.pop()!()
    expect(onEnd).toHaveBeenCalledWith({ at: 77, entries: expect.objectContaining({ length: 99 }), more: true })
    expect(pages.asked).toBe(1)
  })

  it('reports the first error once no request is in flight', () => {
    const pages = new FakePageSource(numbered(10, (i) => PREFIXES[i % 4]!))
    pages.fails = true
    expect(run({ ...whole, limit: 10 }, pages)).toMatchObject({ code: 'SNAPSHOT_EXPIRED' })
  })

  it('sends no request for an empty span', () => {
    const pages = new FakePageSource(numbered(10, (i) => PREFIXES[i % 4]!))
    expect(run({ ...whole, start: 'b', end: 'a', limit: 10 }, pages)).toEqual({ at: 77, entries: [], more: false })
    expect(pages.asked).toBe(0)
  })

  it('stops at the end of each prefix', () => {
    for (const prefix of PREFIXES) expect(prefixEnd(prefix)! > `${prefix}\xff\xff`).toBe(true)
    const pages = new FakePageSource(storeOf([[PREFIXES[0]!, '\xff\xff', 1]], []))
    expect(run({ ...whole, limit: 10 }, pages)).toMatchObject({ entries: [{ key: 'k\x010\xff\xff' }], more: false })
  })
})
