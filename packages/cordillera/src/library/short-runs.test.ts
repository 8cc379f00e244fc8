import { randomBytes } from 'node:crypto'
import { cpSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { RangeOperations } from '@cordillera/range-operations'
import { ChangeLog, ExpiredKeyFinder, StateGarbageCollector, StateStore } from '@cordillera/storage'
import { beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { open } from './open.js'

type Database = ReturnType<typeof open<string, string>>

const MIB = 1 << 20
const VALUES = Array.from({ length: 50 }, () => randomBytes(75_000).toString('base64'))
/** The size of all `VALUES`, which do not compress. */
const RUN_BYTES = 5_000_000

const SPIES = {
  flush: () => vi.spyOn(StateStore.prototype, 'flush'),
  expiredKeys: () => vi.spyOn(ExpiredKeyFinder.prototype, 'expiredKeys'),
  planCompactions: () => vi.spyOn(StateGarbageCollector.prototype, 'planCompactions'),
  collectChanges: () => vi.spyOn(ChangeLog.prototype, 'collect'),
}

function spyOn(job: keyof typeof SPIES) {
  const spy = SPIES[job]()
  onTestFinished(() => spy.mockRestore())
  return spy
}

// However slow the machine is, no run lives to see a round of the background jobs.
beforeEach(() => {
  const rounds = vi.spyOn(RangeOperations.prototype, 'onRound').mockImplementation(() => {})
  const compactionsOf = Object.getOwnPropertyDescriptor(StateGarbageCollector.prototype, 'compactions')!.get!
  const plans = vi.spyOn(StateGarbageCollector.prototype, 'compactions', 'get').mockImplementation(function (
    this: StateGarbageCollector,
  ) {
    return Object.assign(compactionsOf.call(this), { isPlanDue: () => false })
  })
  return () => {
    for (const spy of [rounds, plans]) spy.mockRestore()
  }
})

async function run(path: string, work: (db: Database) => Promise<unknown>): Promise<void> {
  const db = open(path)
  await db.open()
  await work(db).finally(() => db.close())
}

function fill(db: Database, prefix: string, options: { ttl?: number } = {}): Promise<unknown> {
  return db.batch(VALUES.map((value, i) => ({ type: 'put', key: `${prefix}/${i}`, value, ...options })))
}

const untilExpired = (db: Database) => expect.poll(() => db.keys().all(), { timeout: 10_000 }).toEqual([])

function stateBytes(path: string): number {
  const state = join(path, 'state')
  const sizes = readdirSync(state).map((name) => statSync(join(state, name), { throwIfNoEntry: false })?.size ?? 0)
  return sizes.reduce((sum, bytes) => sum + bytes)
}

/** A busy machine may use up a run's time for cleaning, so the work can take a few runs. */
async function expectShortRunsToShrink(path: string, bytesMax: number): Promise<void> {
  for (let i = 0; i < 10 && stateBytes(path) >= bytesMax; i++) await run(path, async () => {})
  expect(stateBytes(path)).toBeLessThan(bytesMax)
}

it('frees the entries that earlier runs have left to expire', async () => {
  const path = scratchPath()
  await run(path, (db) => fill(db, 'a', { ttl: 1 }).then(() => untilExpired(db)))
  await expectShortRunsToShrink(path, MIB)
})

it('frees deleted values, even if each run deletes only a few', async () => {
  const path = scratchPath()
  const plans = spyOn('planCompactions')
  await run(path, (db) => fill(db, 'a'))
  for (let from = 0; from < VALUES.length; from += 10)
    await run(path, (db) => db.batch(Array.from({ length: 10 }, (_, i) => ({ type: 'del', key: `a/${from + i}` }))))
  // The last versions may stay until their history is worth a sweep.
  await expectShortRunsToShrink(path, RUN_BYTES / 2)
  // LevelDB's own compactions also shrink a database this small.
  expect(plans).toHaveBeenCalled()
})

it('frees the values that a run has overwritten', async () => {
  const path = scratchPath()
  const plans = spyOn('planCompactions')
  await run(path, (db) => fill(db, 'a'))
  await run(path, (db) => db.batch(VALUES.map((_, i) => ({ type: 'put', key: `a/${i}`, value: '' }))))
  await expectShortRunsToShrink(path, MIB)
  expect(plans).toHaveBeenCalled()
})

it('cleans before the first write if the runs never close', async () => {
  const [path, killed] = [scratchPath(), scratchPath()]
  await run(path, async (db) => {
    await fill(db, 'a', { ttl: 1 })
    await untilExpired(db)
    // This flushes, and leaves the entries outside its span alone.
    await db.compactRange('x', 'y')
    await db.put('b', '1')
    // The event loop stands still during the copy, so this is what a kill would leave.
    cpSync(path, killed, { recursive: true })
  })
  const walks = spyOn('expiredKeys')
  await run(killed, async (db) => {
    await db.put('c', '1')
    expect(walks).toHaveBeenCalled()
  })
})

it('adds no flush, scan or plan to a run that has nothing to clean', async () => {
  const path = scratchPath()
  await run(path, (db) => fill(db, 'a', { ttl: 3_600_000 }))
  const cleanings = spyOn('collectChanges')
  const db = open(path)
  await db.put('b', '1')
  expect(cleanings).not.toHaveBeenCalled()
  const spies = [spyOn('flush'), spyOn('expiredKeys'), spyOn('planCompactions')]
  await db.close()
  expect(spies.map(({ mock }) => mock.calls.length)).toEqual([1, 0, 0])
})

it('compactRange frees the expired entries of its span, flushed or not', async () => {
  const path = scratchPath()
  await run(path, async (db) => {
    for (const prefix of 'ab') await fill(db, prefix, { ttl: 1 })
    await untilExpired(db)
    await db.compactRange({ prefix: 'a' })
    expect(await db.approximateSize({ prefix: 'a' })).toBeLessThan(MIB)
    await db.compactRange({ prefix: '' })
    expect(stateBytes(path)).toBeLessThan(MIB)
  })
})
