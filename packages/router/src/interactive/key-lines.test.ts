import { Cancellation, type Key, ManualClock, SeededRandom } from '@cordillera/base'
import { beforeEach, expect, it } from 'vitest'
import { CONFLICT_TIMEOUT_MS } from '../limits.js'
import { KeyLines, type Place, type PlaceOptions } from './key-lines.js'

let clock: ManualClock
let lines: KeyLines
beforeEach(() => {
  clock = new ManualClock()
  lines = new KeyLines(clock)
})

function holding(...keys: Key[]): Place {
  const place = lines.newPlace()
  expect(place.tryHold(keys)).toBe(true)
  return place
}

function waiting(keys: Key[], options?: PlaceOptions): { place: Place; outcome(): Promise<unknown> } {
  const place = lines.newPlace(options)
  const wait = place.wait(keys)
  return { place, outcome: () => Promise.race([wait, 'waits']).catch((error) => error) }
}

it('a waiter for two keys is passed only so often', async () => {
  const places = [holding('a'), holding('b')]
  const both = waiting(['a', 'b'])
  let passes = 0
  for (; (await both.outcome()) === 'waits' && passes < 1_000; passes++) {
    const next = waiting([passes % 2 === 0 ? 'a' : 'b'])
    places.shift()!.release()
    places.push(next.place)
  }
  expect(passes).toBe(66)
})

it('a waiter that is far back in one line does not keep its other key idle', async () => {
  holding('busy')
  waiting(['busy'])
  waiting(['busy', 'quiet'])
  for (let i = 0; i < 200; i++) {
    const next = waiting(['quiet'])
    expect(await next.outcome()).toBe(true)
    next.place.release()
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
  lines.close()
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
  newest.place.release()
  expect([await oldest.outcome(), await middle.outcome()]).toEqual([true, 'waits'])
})

it('a line ends only when a holder fails long after the last success', async () => {
  const holder = holding('a')
  const waiters = [waiting(['a']), waiting(['a']), waiting(['a']), waiting(['a'])]
  clock.advance(CONFLICT_TIMEOUT_MS)
  holder.noteSuccess()
  holder.release()
  waiters[0]!.place.release()
  clock.advance(CONFLICT_TIMEOUT_MS)
  waiters[1]!.place.release()
  expect(await Promise.all(waiters.map(({ outcome }) => outcome()))).toEqual([true, true, false, false])
})

it.each([1, 10])('20,000 waiters on %i keys all get their keys, and never share one', async (keyCount) => {
  const random = new SeededRandom(1)
  const held = new Set<Key>()
  let shared = 0
  const run = async (): Promise<void> => {
    const keys = [...new Set([`${random.below(keyCount)}`, `${random.below(keyCount)}`])]
    const place = lines.newPlace()
    await place.wait(keys)
    if (keys.some((key) => held.has(key))) shared++
    for (const key of keys) held.add(key)
    await undefined
    for (const key of keys) held.delete(key)
    place.release()
  }
  await Promise.all(Array.from({ length: 20_000 }, run))
  expect(shared).toBe(0)
  holding(...'0123456789')
})
