import { BackgroundTimeBudget, silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { ExpiredKeyDeleter } from './expired-key-deleter.js'
import type { NodeContext } from './node-context.js'

/** The index rows that an endless scan checks in five seconds, if each page takes 20 ms. */
async function rowsChecked(writesPerMs: number): Promise<number> {
  const clock = new ManualClock()
  let rows = 0
  const expiries = {
    earliest: 0,
    get expiringWrites() {
      return writesPerMs * clock.now()
    },
    async expiredKeys(_at: number, _from: string, count: number) {
      rows += count
      await sleep(clock, 20)
      return { keys: [], next: 'more' }
    },
  }
  const idempotency = { earliest: Number.POSITIVE_INFINITY }
  const stateStore = { background: new BackgroundTimeBudget(clock), expiries, idempotency }
  const snapshots = {
    open: (_at: number, _deadlineMs: number, done: (error: undefined, at: number) => void) => done(undefined, 1),
    close() {},
  }
  new ExpiredKeyDeleter({ clock, stateStore, snapshots, logger: silentLogger } as unknown as NodeContext).onRound()
  await clock.run(sleep(clock, 5_000))
  return rows
}

it.each([2, 10, 100])('outruns %i expiring writes per millisecond', async (writesPerMs) => {
  expect(await rowsChecked(writesPerMs)).toBeGreaterThan(2 * writesPerMs * 5_000)
})

it('keeps to its fraction of the time without such writes', async () => {
  expect(await rowsChecked(0)).toBeLessThan(10_000)
})
