import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { PauseAwareClock, SystemClock } from '@cordillera/runtime'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { open } from './open.js'

afterEach(() => vi.restoreAllMocks())

test('idle time counts, but a pause does not', async () => {
  const real = new ManualClock()
  let pausedMs = 0
  vi.spyOn(SystemClock.prototype, 'now').mockImplementation(() => real.now() + pausedMs)
  vi.spyOn(SystemClock.prototype, 'after').mockImplementation((ms, callback) => real.after(ms, callback))
  const clock = new PauseAwareClock()
  const startMs = clock.now()
  const timeout = sleep(clock, 5_000)
  pausedMs = 35_000
  expect(clock.now() - startMs).toBe(100)
  await real.run(timeout)
  expect([clock.now() - startMs, real.now() - startMs]).toEqual([5_000, 4_900])
})

test('operations, snapshots, iterators and transactions survive pauses of an hour', async () => {
  let pausedMs = 0
  vi.spyOn(SystemClock.prototype, 'now').mockImplementation(() => performance.now() + pausedMs)
  vi.spyOn(SystemClock.prototype, 'wallMs').mockImplementation(() => Date.now() + pausedMs)
  const path = mkdtempSync(join(tmpdir(), 'cordillera-pause-'))
  const db = open(path)
  onTestFinished(() => db.close().finally(() => rmSync(path, { recursive: true })))
  await db.put('a', 'old')
  const [snapshot, iterator] = [db.snapshot(), db.values()]
  const pending = [db.put('a', 'new'), db.get('b'), db.clear({ gte: 'x' })]
  pausedMs += 3_600_000
  await Promise.all(pending)
  let runs = 0
  await db.transaction(async (tx) => {
    runs++
    pausedMs += 3_600_000
    await db.compactRange('a', 'z')
    await tx.put('b', `${await tx.get('a')}`)
  })
  expect([runs, await db.get('b'), await db.get('a', { snapshot }), await iterator.all()]).toEqual([
    1,
    'new',
    'old',
    ['old'],
  ])
})
