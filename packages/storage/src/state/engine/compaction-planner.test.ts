import { Buffer } from 'node:buffer'
import type { Key } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { ChecksummedEngine } from './checksummed-engine.js'
import { KeySampler } from './compaction-planner.js'
import { GARBAGE_KEY } from './engine-keys.js'
import { MemoryEngine } from './memory-engine.js'
import { firstRows } from './read-rows.js'
import type { BoundedSpan } from './state-engine.js'

const ROWS = 4_000
const VALUE = Buffer.alloc(25_000)
const keyOf = (row: number): Key => `d${String(row).padStart(4, '0')}`
const rowsOf = (from: number, to: number, every = 1) =>
  Array.from({ length: Math.ceil((to - from) / every) }, (_, i) => from + i * every)

/** Has 100 MB of rows, which keep their size on disk when they are deleted. */
class Fixture {
  readonly clock = new ManualClock()
  readonly below = Object.assign(new MemoryEngine({ clock: this.clock }), {
    keepsGarbage: true,
    approximateBytes: async ({ start, end }: BoundedSpan) =>
      VALUE.length * (Number(end.slice(1, 5)) - Number(start.slice(1, 5))),
  })
  engine!: ChecksummedEngine

  static async start(): Promise<Fixture> {
    const fixture = new Fixture()
    await fixture.open()
    await fixture.write(rowsOf(0, ROWS), VALUE)
    return fixture
  }

  async open(): Promise<void> {
    this.engine = await this.clock.run(ChecksummedEngine.open(this.below))
  }

  write(rows: readonly number[], value?: Uint8Array): Promise<void> {
    const batch = this.engine.batch()
    for (const key of rows.map(keyOf)) value === undefined ? batch.delete(key) : batch.put(key, value)
    return this.clock.run(batch.write())
  }

  /** Compacts what is due. Returns the first and last row of each step, in key order. */
  async reclaim(isShort = false): Promise<[first: number, last: number][]> {
    const compactions = this.engine.compactions!
    if (compactions.isPlanDue(isShort, false)) await compactions.plan(isShort)
    const steps: [number, number][] = []
    for (let step = compactions.takeStep(); step !== undefined; step = compactions.takeStep()) {
      await this.engine.compact(step)
      steps.push([Number(step.start.slice(1)), Number(step.end.slice(1, 5))])
    }
    return steps.sort(([a], [b]) => a - b)
  }
}

it('finds nothing to compact after a load, even while space is short', async () => {
  const f = await Fixture.start()
  expect([await f.reclaim(), await f.reclaim(true)]).toEqual([[], []])
})

it('compacts a cleared span once, in steps, and leaves its neighbours alone', async () => {
  const f = await Fixture.start()
  await f.write(rowsOf(500, 3_500))
  const steps = await f.reclaim()
  expect(steps).toEqual([
    [500, steps[1]![0]],
    [steps[0]![1], 3_499],
  ])
  expect(await f.reclaim(true)).toEqual([])
})

it('counts the old size of overwritten values', async () => {
  const f = await Fixture.start()
  await f.write(rowsOf(0, 1_000), Buffer.from('small'))
  expect(await f.reclaim()).toEqual([[0, 999]])
})

it('counts the old size of the values that a flush overwrites', async () => {
  const f = await Fixture.start()
  const batch = f.engine.batch()
  const table = {
    taggedKeyOf: keyOf,
    versionOf: () => 1,
    valueAt: () => Buffer.from('small'),
    expiryOf: () => undefined,
  }
  batch.putFlushed(table, rowsOf(0, 1_000))
  await f.clock.run(batch.write())
  expect(await f.reclaim()).toEqual([[0, 999]])
})

it('leaves a small fraction alone, unless space is short', async () => {
  const f = await Fixture.start()
  await f.write(rowsOf(0, ROWS, 10))
  expect(await f.reclaim()).toEqual([])
  expect(await f.reclaim(true)).toHaveLength(2)
})

it('adds up thousands of single deletes, in bounded memory', async () => {
  const f = await Fixture.start()
  for (let i = 0; i < 200; i++) await f.write(rowsOf(0, 10).map((j) => 2 * (((10 * i + j) * 777) % 2_000)))
  expect(JSON.parse(Buffer.from(f.engine.get(GARBAGE_KEY)!).toString()).length).toBeLessThanOrEqual(512)
  expect(await f.reclaim()).toHaveLength(2)
})

it('remembers garbage across a restart, but not once it is compacted', async () => {
  const f = await Fixture.start()
  await f.write(rowsOf(1_000, 2_000))
  await f.open()
  expect(await f.reclaim()).toEqual([[1_000, 1_999]])
  await f.write([])
  await f.open()
  expect(await f.reclaim()).toEqual([])
})

it('opens and writes despite a damaged estimate and unreadable rows', async () => {
  const f = await Fixture.start()
  f.below.failReads((key) => (key === GARBAGE_KEY || key === keyOf(0) ? new Error('damaged') : undefined))
  await f.open()
  await f.write(rowsOf(0, 1_000))
  expect(await f.reclaim()).toEqual([[0, 999]])
  expect(f.below.openSnapshots).toBe(0)
})

it('waits for the snapshots that still see the garbage, and for no others', async () => {
  const f = await Fixture.start()
  await f.write(rowsOf(0, 500))
  const snapshot = f.engine.snapshot()
  await f.write(rowsOf(3_000, 3_500))
  expect(await f.reclaim()).toEqual([[0, 499]])
  await f.engine.compact({ start: 'd', end: 'e' })
  await snapshot.close()
  await f.open()
  expect(await f.reclaim()).toContainEqual([3_000, 3_499])
})

it('compacts little garbage once reads have passed it often', async () => {
  const f = await Fixture.start()
  await f.write(rowsOf(1_000, 1_080))
  const poll = async (row: number, times: number): Promise<void> => {
    for (let i = 0; i < times; i++) await f.clock.run(firstRows(f.engine, { start: keyOf(row), end: 'e' }, 1))
  }
  await poll(1_000, 10)
  await poll(0, 150)
  expect(await f.reclaim()).toEqual([])
  await poll(1_000, 150)
  expect(f.engine.compactions!.isPlanDue(false, true)).toBe(true)
  expect(await f.reclaim()).toEqual([[1_000, 1_079]])
})

it('compacts the small dead copy of a range that returns, unless the range has outgrown it', async () => {
  const f = await Fixture.start()
  const compactions = f.engine.compactions!
  const span = { start: keyOf(100), end: keyOf(140) }
  await f.write(rowsOf(100, 140))
  compactions.onInstalled(span, 400 * VALUE.length)
  expect(await f.reclaim()).toEqual([])
  compactions.onInstalled(span, 40 * VALUE.length)
  await compactions.plan(false)
  const step = compactions.takeStep()!
  expect([step, compactions.hasDeadCopy(span)]).toMatchObject([span, true])
  compactions.onStepEnded(step)
  expect(compactions.hasDeadCopy(span)).toBe(false)
})

it('samples the same keys however they are grouped, and counts each row once', async () => {
  await fc.assert(
    fc.property(fc.array(fc.nat(300)), fc.constantFrom(1, 64), (sizes, rowsMin) => {
      const groups = sizes.map((size, group) => Array.from({ length: size }, (_, i) => `${group}/${i}`))
      const [grouped, single] = [new KeySampler(rowsMin, 80), new KeySampler(rowsMin, 80)]
      for (const keys of groups) grouped.add(keys)
      const all = groups.flat()
      for (const key of all) single.add([key])
      expect(grouped.picked).toEqual(single.picked)
      let seen = 0
      for (const [key, rows] of grouped.picked) {
        seen += rows
        expect([key, rows <= 80]).toEqual([all[seen - 1], true])
      }
      expect(seen).toBe(all.length)
    }),
  )
})
