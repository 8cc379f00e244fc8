import { setTimeout as sleep } from 'node:timers/promises'
import { SafePoint } from '@cordillera/ranges'
import { expect, it, vi } from 'vitest'
import { simulate } from '../simulate.js'

it("a client's slow iterator keeps its snapshot, and holds only its own sublevel", () =>
  simulate({ seeds: '1', faults: [] }, async (sim) => {
    const db = sim.connect()
    const jobs = db.sublevel('jobs')
    const keys = ['a', 'b', 'c']
    const putAll = (value: string) => jobs.batch(keys.map((key) => ({ type: 'put', key, value })))
    await putAll('old')
    const iterator = jobs.iterator()
    for (const key of keys.toReversed()) {
      await putAll('new')
      await sleep(5_000)
      // A seek backwards reads a new page.
      iterator.seek(key)
      expect(await iterator.next()).toEqual([key, 'old'])
    }
    // Stores call this with every safe point that they hear of.
    const max = vi.spyOn(SafePoint.prototype, 'max')
    await sleep(2_000)
    const [safePoint] = max.mock.lastCall!
    max.mockRestore()
    expect(safePoint.at('default\0!jobs!a')).toBeLessThan(safePoint.at('default\0!logs!a'))
    await iterator.close()
  }))
