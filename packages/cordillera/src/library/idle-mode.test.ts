import { rmSync } from 'node:fs'
import type { IdleTimers } from '@cordillera/base'
import { beforeEach, expect, onTestFinished, test, vi } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'

const SPEED = 20
const POLL_OPTIONS = { timeout: 30_000, interval: 5 }

beforeEach(() => () => vi.restoreAllMocks())

/**
 * Opens the directory with a new copy of the package, as another process would. Its clock runs
 * fast, so that it goes idle within a second.
 */
async function openFast(location: string, options: { readOnly?: boolean } = {}) {
  vi.resetModules()
  const [base, { SystemClock }, { open }] = [
    await import('@cordillera/base'),
    await import('@cordillera/runtime'),
    await import('./open.js'),
  ]
  vi.spyOn(SystemClock.prototype, 'now').mockImplementation(() => performance.now() * SPEED)
  vi.spyOn(SystemClock.prototype, 'after').mockImplementation((delayMs, callback) => {
    const timer = setTimeout(callback, delayMs / SPEED)
    return { cancel: () => clearTimeout(timer) }
  })
  const allow = vi.spyOn(base.IdleTimers.prototype, 'allow')
  const db = open(location, options)
  onTestFinished(() => db.close().catch(() => {}))
  await db.open()
  const idleTimers = allow.mock.contexts.at(-1) as IdleTimers
  const idleChecks = allow.mock.results.at(-1)!.value
  const until = (isIdle: boolean) => vi.waitUntil(() => idleTimers.isIdle === isIdle, POLL_OPTIONS)
  return { db, idleTimers, idleChecks, untilIdle: () => until(true), untilAwake: () => until(false) }
}

test.for(['a directory', ':memory:'])('an unused database goes idle, and a call wakes it (%s)', async (kind) => {
  const { db, idleTimers, untilIdle } = await openFast(kind === ':memory:' ? kind : scratchPath())
  await db.put('a', '1')
  await untilIdle()
  expect([await db.get('a'), idleTimers.isIdle]).toEqual(['1', false])
  await untilIdle()
  await db.close()
})

test('an idle owner admits a sharer without waiting for the idle interval', async () => {
  const owner = await openFast(scratchPath())
  await owner.db.put('a', '1')
  await owner.untilIdle()
  owner.idleChecks.cancel()
  const sharer = await openFast(owner.db.location)
  expect(await sharer.db.get('a')).toBe('1')
})

test('an idle sharer keeps its snapshot and its watch, and takes over', async () => {
  const owner = await openFast(scratchPath())
  const sharer = await openFast(owner.db.location)
  await sharer.db.put('a', 'old')
  const snapshot = sharer.db.snapshot()
  await sharer.db.get('a', { snapshot })
  const watch = sharer.db.watch()
  const item = watch.next()
  await watch.started
  await vi.waitUntil(() => owner.idleTimers.isIdle && sharer.idleTimers.isIdle, POLL_OPTIONS)
  await owner.db.put('a', 'new')
  expect((await item).value).toMatchObject({ events: [{ key: 'a', value: 'new' }] })
  await sharer.untilIdle()
  await owner.db.close()
  await sharer.db.put('b', '1')
  expect([await sharer.db.get('a'), await sharer.db.get('a', { snapshot })]).toEqual(['new', 'old'])
})

test('a sharer wakes while others write, so that its reports do not hold the safe point back', async () => {
  const owner = await openFast(scratchPath())
  const sharer = await openFast(owner.db.location)
  await vi.waitUntil(() => owner.idleTimers.isIdle && sharer.idleTimers.isIdle, POLL_OPTIONS)
  await owner.db.put('a', '1')
  await sharer.untilAwake()
})

test('compactRange makes an idle sharer report without waiting for its idle interval', async () => {
  const owner = await openFast(scratchPath())
  const sharer = await openFast(owner.db.location)
  // This is the sharer's copy, because it was loaded last.
  const { TimestampClient } = await import('@cordillera/timestamps')
  const reports = vi.spyOn(TimestampClient.prototype, 'reportNow')
  await sharer.untilIdle()
  await owner.db.put('a', '1')
  await owner.db.compactRange({ prefix: '' })
  await vi.waitUntil(() => reports.mock.calls.length > 0, POLL_OPTIONS)
})

test.for([false, true])('an iterator goes on after an idle period (readOnly: %s)', async (readOnly) => {
  const writer = await openFast(scratchPath())
  await writer.db.batch(Array.from({ length: 100 }, (_, i) => ({ type: 'put', key: `${i}`, value: 'v'.repeat(4_000) })))
  await writer.db.close()
  const { db, untilIdle } = await openFast(writer.db.location, { readOnly })
  const values = db.values()
  await values.next()
  if (!readOnly) await db.clear()
  await untilIdle()
  expect(await values.all()).toHaveLength(99)
})

test('an idle database notices that its directory was deleted', async () => {
  const { db, idleTimers, untilIdle } = await openFast(scratchPath())
  await db.put('a', '1')
  await untilIdle()
  rmSync(db.location, { recursive: true })
  // A node that has failed closes, and that ends its idle mode.
  await vi.waitUntil(() => !idleTimers.isIdle, POLL_OPTIONS)
  await expect(db.put('a', '2')).rejects.toThrow()
})
