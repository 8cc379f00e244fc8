import { expect, test } from 'vitest'
import { AgeingChecker, type Page, PREFIXES } from './ageing-checker.ts'

const { queue, cache, series } = PREFIXES
const TTL = 100
const newChecker = () => new AgeingChecker((key) => (key.startsWith(cache) ? TTL : Infinity))
const model = new Map([
  [`${queue}2`, { version: 20 }],
  [`${queue}1`, { version: 10 }],
  [`${cache}a`, { version: 10 }],
  [`${series}1`, { version: 10 }],
])

function isRight(page: Partial<Page> & Pick<Page, 'prefix'>, keys: string[]) {
  const checker = newChecker()
  const entries = keys.map((key) => ({ key, version: model.get(key)?.version ?? 1 }))
  checker.pages.push({ at: 50, limit: 10, entries, ...page })
  return checker.checkPagesBefore(model, Infinity).length === 0
}

test('a page must have exactly the first or last live keys', () => {
  const [first, second] = [`${queue}1`, `${queue}2`]
  expect(isRight({ prefix: queue }, [first, second])).toBe(true)
  expect(isRight({ prefix: queue, limit: 1 }, [first])).toBe(true)
  expect(isRight({ prefix: queue, limit: 1, reverse: true }, [second])).toBe(true)
  for (const keys of [[], [first], [second], [second, first], [`${queue}0`, first, second]]) {
    expect(isRight({ prefix: queue }, keys)).toBe(false)
  }
  expect(isRight({ prefix: queue, limit: 1, entries: [{ key: first, version: 9 }] }, [])).toBe(false)
})

test('a cache entry is visible until its TTL ends, and no longer', () => {
  const shownAt = (at: number) => [[`${cache}a`], []].map((keys) => isRight({ prefix: cache, at }, keys))
  expect(shownAt(10 + TTL - 1)).toEqual([true, false])
  expect(shownAt(10 + TTL)).toEqual([false, true])
})

test('a page waits for the changes at its own version, and is checked once', () => {
  const checker = newChecker()
  checker.pages.push({ at: 50, prefix: queue, limit: 1, entries: [] })
  expect([50, 51, 52].map((version) => checker.checkPagesBefore(model, version).length)).toEqual([0, 1, 0])
})

test('only a worker may delete a job, and only once', () => {
  const [checker, event] = [newChecker(), { type: 'del' as const, key: `${queue}1` }]
  expect(checker.checkRemoval(model, event, 30)).toMatch('no worker took')
  checker.claimedJobs.add(event.key)
  expect(checker.checkRemoval(model, event, 30)).toBeUndefined()
  expect(checker.checkRemoval(new Map(), event, 40)).toMatch('not in the queue')
})

test('only old points may be deleted, and cache entries may only expire', () => {
  const checker = Object.assign(newChecker(), { cutoff: `${series}2` })
  const check = (type: 'del' | 'expire', key: string) => checker.checkRemoval(model, { type, key }, 30)
  expect(check('del', `${series}1`)).toBeUndefined()
  expect(check('del', `${series}2`)).toMatch('retention keeps it')
  expect(check('expire', `${cache}a`)).toBeUndefined()
  expect(check('del', `${cache}a`)).toMatch('only expire')
})
