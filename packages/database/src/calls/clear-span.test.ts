import { setImmediate } from 'node:timers/promises'
import { CordilleraError, type Key } from '@cordillera/base'
import { type KeySpan, type ScanPlan, spanContains } from '@cordillera/ranges'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import type { DatabaseStore, WriteOperation } from '../store/database-store.js'
import { clearSpan } from './clear-span.js'

/** A fake store with three ranges. The second has more keys than fit into one batch. */
const BORDERS = ['a', 'g', 'n', 'z']
const PARTS = BORDERS.slice(1).map((end, i) => ({ start: BORDERS[i]!, end }))
const keysOf = (letter: string, count: number): Key[] =>
  Array.from({ length: count }, (_, i) => `${letter}${`${i}`.padStart(5, '0')}`)

let keys: Key[]
let batches: Key[][]
let failing: Key | undefined
const store = {
  splitByRange: () => [...PARTS],
  scan: async ({ start, end, reverse, limit }: ScanPlan) => {
    const found = keys.filter((key) => key >= start && key < end!)
    if (reverse) found.reverse()
    const entries = found.slice(0, limit).map((key) => ({ key, version: 1, value: Buffer.alloc(0) }))
    return { entries, more: found.length > limit }
  },
  write: async (operations: readonly WriteOperation[]) => {
    const batch = operations.map(({ key }) => key)
    if (batch.includes(failing!)) throw new CordilleraError('UNAVAILABLE')
    batches.push(batch)
    return 1
  },
} as Partial<DatabaseStore> as DatabaseStore

beforeEach(() => {
  keys = [...keysOf('b', 3_000), ...keysOf('h', 10_000), ...keysOf('o', 5)]
  batches = []
  failing = undefined
})

function clear(reverse = false, limit = -1): Promise<void> {
  return clearSpan(store, { span: { start: 'a', end: 'z' }, reverse, limit, version: async () => 1 })
}

describe('clearSpan', () => {
  it('deletes in bounded batches that never cross a range boundary', async () => {
    await clear()
    expect(batches.flat().sort()).toEqual(keys)
    const ranges = batches.map((batch) => new Set(batch.map((key) => key[0])))
    expect(ranges.every(({ size }) => size === 1)).toBe(true)
    expect(ranges.flatMap((letters) => [...letters]).sort()).toEqual(['b', 'h', 'h', 'h', 'o'])
  })

  it('stops at the limit in both directions', async () => {
    await clear(false, 3_001)
    expect(batches.flat()).toEqual(keys.slice(0, 3_001))
    batches = []
    await clear(true, 7)
    expect(batches.flat()).toEqual(keys.slice(-7).reverse())
  })

  it('starts no batch after a failure', async () => {
    failing = 'b00000'
    await expect(clear(false, 20_000)).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    expect(batches).toEqual([])
  })
})

it.each([
  [false, -1, 302],
  [true, -1, 302],
  [false, 300, 300],
  [true, 1, 1],
])('a clear skips empty ranges (reverse: %s, limit: %i)', async (reverse, limit, count) => {
  const bounds = keysOf('k', 3_001)
  const parts = bounds.slice(1).map((end, i) => ({ start: bounds[i]!, end }))
  keys = ['k01023', ...keysOf('k01024', 300), 'k02500']
  const wide = { ...store, splitByRange: () => parts, scan: vi.fn(store.scan) }
  await clearSpan(wide, { span: { start: 'k00000', end: 'k03000' }, reverse, limit, version: async () => 1 })
  expect(batches.flat().sort()).toEqual(reverse ? keys.slice(-count) : keys.slice(0, count))
  expect(wide.scan.mock.calls.length).toBeLessThan(10)
})

it.each([false, true])('a clear holds what it will read, but not what it deletes (reverse: %s)', async (reverse) => {
  const bounds = [...keysOf('h', 10_000).filter((_, i) => i < 5 || i === 9_995), 'z']
  const parts = bounds.map((end, i) => ({ start: bounds[i - 1] ?? 'a', end }))
  const held: KeySpan[] = [{ start: 'a', end: 'z' }]
  const isHeld = (key: Key) => held.some((span) => spanContains(span, key))
  const unread = new Set(keys)
  const checked: DatabaseStore = {
    ...store,
    splitByRange: () => [...parts],
    scan: async (plan) => {
      const page = await store.scan(plan)
      await setImmediate()
      for (const { key } of page.entries) unread.delete(key)
      return page
    },
    write: (operations) => {
      expect(operations.some(({ key }) => isHeld(key))).toBe(false)
      expect([...unread].every(isHeld)).toBe(true)
      return store.write(operations)
    },
  }
  await clearSpan(checked, { span: held[0]!, reverse, limit: -1, version: async () => 1, held })
  expect(batches.flat().sort()).toEqual(keys)
})

it('a clear goes range by range if a wider scan times out', async () => {
  const bounds = keysOf('k', 11)
  const parts = bounds.slice(1).map((end, i) => ({ start: bounds[i]!, end }))
  keys = ['k00000', 'k00009']
  const scan = vi.fn(store.scan).mockRejectedValueOnce(new CordilleraError('UNAVAILABLE'))
  const plan = { span: { start: 'k00000', end: 'k00010' }, reverse: false, limit: -1, version: async () => 1 }
  await clearSpan({ ...store, splitByRange: () => parts, scan }, plan)
  expect(batches.flat()).toEqual(keys)
})

it('a clear deletes nothing from a page that leaves its span', async () => {
  const broken = { ...store, scan: (plan: ScanPlan) => store.scan({ ...plan, end: 'z' }) }
  const plan = { span: PARTS[0]!, reverse: false, limit: 4_000, version: async () => 1 }
  await expect(clearSpan(broken, plan)).rejects.toThrow('a page stays within its span')
  expect(batches).toEqual([])
})
