import { Cancellation, type Key, SeededRandom } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { beforeEach, expect, it } from 'vitest'
import { ContentionMeter } from '../contention-meter.js'
import { CONFLICT_TIMEOUT_MS } from '../limits.js'
import { type LockWaiter, type LockWaiterOptions, LockWaitQueues } from './lock-wait-queues.js'

let clock: ManualClock
let queues: LockWaitQueues
beforeEach(() => {
  clock = new ManualClock()
  queues = new LockWaitQueues(clock, new ContentionMeter(clock, () => 1))
})

function holding(...keys: Key[]): LockWaiter {
  const lockWaiter = queues.newLockWaiter()
  expect(lockWaiter.tryHold(keys)).toBe(true)
  return lockWaiter
}

function waiting(keys: Key[], options?: LockWaiterOptions): { lockWaiter: LockWaiter; outcome(): Promise<unknown> } {
  const lockWaiter = queues.newLockWaiter(options)
  const wait = lockWaiter.wait(keys)
  return { lockWaiter, outcome: () => Promise.race([wait, 'waits']).catch((error) => error) }
}

it('a waiter for two keys is passed only so often', async () => {
  const holders = [holding('a'), holding('b')]
  const both = waiting(['a', 'b'])
  let passes = 0
  for (; (await both.outcome()) === 'waits' && passes < 1_000; passes++) {
    const next = waiting([passes % 2 === 0 ? 'a' : 'b'])
    holders.shift()!.release()
    holders.push(next.lockWaiter)
  }
  expect(passes).toBe(66)
})

it('a waiter that is far back in one queue does not keep its other key idle', async () => {
  holding('busy')
  waiting(['busy'])
  waiting(['busy', 'quiet'])
  for (let i = 0; i < 200; i++) {
    const next = waiting(['quiet'])
    expect(await next.outcome()).toBe(true)
    next.lockWaiter.release()
  }
})

it('a holder keeps its place when it writes a new key', async () => {
  const holder = holding('count', 'item 1')
  const next = waiting(['count', 'item 2'])
  expect(holder.tryHold(['count', 'item 2'])).toBe(true)
  holder.release()
  expect(await next.outcome()).toBe(true)
})

it('a waiter leaves at once when it is cancelled, at its deadline, and on close', async () => {
  const [cancellation, error] = [new Cancellation(), new Error('aborted')]
  holding('a')
  const waiters = [waiting(['a', 'b'], { cancellation }), waiting(['a'], { deadlineMs: 5 }), waiting(['a'])]
  const outcomes = () => Promise.all(waiters.map(({ outcome }) => outcome()))
  cancellation.abort(() => error)
  holding('b')
  clock.advance(5)
  expect(await outcomes()).toEqual([error, false, 'waits'])
  queues.close()
  waiters.push(waiting(['a']))
  expect(await outcomes()).toEqual([error, false, false, false])
})

it('after a timeout, the newest waiter goes first, until the oldest has far outlived it', async () => {
  const holder = holding('a')
  const [oldest, , middle] = [waiting(['a']), waiting(['a'], { deadlineMs: 100 }), waiting(['a'])]
  clock.advance(100)
  const newest = waiting(['a'])
  holder.release()
  expect(await newest.outcome()).toBe(true)
  waiting(['a'], { deadlineMs: 200 })
  clock.advance(110)
  newest.lockWaiter.release()
  expect([await oldest.outcome(), await middle.outcome()]).toEqual([true, 'waits'])
})

it('a queue is emptied only when a holder fails long after the last success', async () => {
  const holder = holding('a')
  const waiters = [waiting(['a']), waiting(['a']), waiting(['a']), waiting(['a'])]
  clock.advance(CONFLICT_TIMEOUT_MS)
  holder.noteSuccess()
  holder.release()
  waiters[0]!.lockWaiter.release()
  clock.advance(CONFLICT_TIMEOUT_MS)
  waiters[1]!.lockWaiter.release()
  expect(await Promise.all(waiters.map(({ outcome }) => outcome()))).toEqual([true, true, false, false])
})

it.each([1, 10])('20,000 waiters on %i keys all get their keys, and never share one', async (keyCount) => {
  const random = new SeededRandom(1)
  const held = new Set<Key>()
  let shared = 0
  const run = async (): Promise<void> => {
    const keys = [...new Set([`${random.below(keyCount)}`, `${random.below(keyCount)}`])]
    const lockWaiter = queues.newLockWaiter()
    await lockWaiter.wait(keys)
    if (keys.some((key) => held.has(key))) shared++
    for (const key of keys) held.add(key)
    await undefined
    for (const key of keys) held.delete(key)
    lockWaiter.release()
  }
  await Promise.all(Array.from({ length: 20_000 }, run))
  expect(shared).toBe(0)
  holding(...'0123456789')
})

it('the limit of a hold counts from its start, and takes effect once somebody waits', async () => {
  const holder = holding('a', 'b')
  holder.limitHold()
  clock.advance(CONFLICT_TIMEOUT_MS)
  expect(holder.hasOverrun).toBe(false)
  const late = waiting(['b'])
  clock.advance(1)
  expect([holder.hasOverrun, await late.outcome()]).toEqual([true, true])
})

it('a cancelled limit does not end a hold when somebody begins to wait', async () => {
  holding('a').limitHold()!.cancel()
  const late = waiting(['a'])
  clock.advance(CONFLICT_TIMEOUT_MS)
  expect(await late.outcome()).toBe('waits')
})
