import { CordilleraError, type Key } from '@cordillera/base'
import type { TableRow } from '@cordillera/router'
import { describe, expect, it, vi } from 'vitest'
import { PINS_MAX, PinnedSplitKeys } from './pinned-split-keys.js'

function world() {
  let row: TableRow | undefined
  const table = {
    /** Runs just before the next write. */
    interfere: undefined as (() => Promise<void>) | undefined,
    get: async () => row,
    put: async (key: Key, value: unknown, ifVersion: number) => {
      const { interfere } = table
      table.interfere = undefined
      await interfere?.()
      if ((row?.version ?? 0) !== ifVersion) throw new CordilleraError('VERSION_MISMATCH')
      row = { key, version: ifVersion + 1, value: JSON.parse(JSON.stringify(value)) }
      return row.version
    },
  }
  return { table, size: () => JSON.stringify(row?.value).length }
}

describe('boundary pins', () => {
  it('survive a change of driver until they are unpinned', async () => {
    const { table } = world()
    const pins = new PinnedSplitKeys(table)
    await pins.pin('d\x00\xffm')
    await pins.pin('d\x00\xffm')
    await pins.pin('d\x00t')
    await pins.unpin('d\x00t')
    await pins.unpin('d\x00z')
    const next = new PinnedSplitKeys(table)
    expect(next.has('d\x00\xffm')).toBe(false)
    await next.refresh()
    for (const one of [pins, next]) {
      expect(['d\x00\xffm', 'd\x00t', 'd\x00z'].map((key) => one.has(key))).toEqual([true, false, false])
    }
  })

  it('survive concurrent writes', async () => {
    const { table } = world()
    const pins = new PinnedSplitKeys(table)
    table.interfere = () => new PinnedSplitKeys(table).pin('a')
    await pins.pin('b')
    expect([pins.has('a'), pins.has('b')]).toEqual([true, true])
  })

  it('of concurrent splits take one write each', async () => {
    const { table } = world()
    const put = vi.spyOn(table, 'put')
    const pins = new PinnedSplitKeys(table)
    await Promise.all(Array.from({ length: 50 }, (_, i) => pins.pin(`k${i}`)))
    expect(put).toHaveBeenCalledTimes(50)
  })

  it('are not undone by a stale read', async () => {
    const { table } = world()
    const pins = new PinnedSplitKeys(table)
    await pins.pin('a')
    const { get } = table
    const before = await get()
    let answer = (): void => {}
    table.get = () => new Promise((resolve) => (answer = () => resolve(before)))
    const read = pins.refresh()
    table.get = get
    await pins.pin('b')
    answer()
    await read
    expect([pins.has('a'), pins.has('b')]).toEqual([true, true])
  })

  it('are evicted oldest first at the count and size limits', async () => {
    const { table, size } = world()
    const pins = new PinnedSplitKeys(table)
    for (let i = 0; i <= PINS_MAX; i++) await pins.pin(`k${i}`)
    expect([pins.has('k0'), pins.has('k1'), pins.has(`k${PINS_MAX}`)]).toEqual([false, true, true])
    const long = (i: number) => `${i}`.padEnd(4_200, '\x00')
    for (let i = 0; i < 64; i++) await pins.pin(long(i))
    expect([pins.has('k1'), pins.has(long(0)), pins.has(long(63))]).toEqual([false, false, true])
    expect(size()).toBeLessThan(1 << 20)
  })
})
