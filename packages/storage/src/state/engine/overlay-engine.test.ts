import { Buffer } from 'node:buffer'
import { ManualClock } from '@cordillera/base/testing'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { MemoryEngine } from './memory-engine.js'
import { OverlayEngine } from './overlay-engine.js'
import type { StateEngine } from './state-engine.js'

const KEYS = [...'abcdefgh']
const writes = fc.array(fc.tuple(fc.constantFrom(...KEYS), fc.constantFrom(undefined, '', 'x', 'y')))

function write(engine: StateEngine, changes: readonly (readonly [string, string | undefined])[]): Promise<void> {
  const batch = engine.batch()
  for (const [key, value] of changes) {
    if (value === undefined) batch.delete(key)
    else batch.put(key, Buffer.from(value))
  }
  return batch.write()
}

async function readAll(engine: StateEngine, reverse: boolean, count: number): Promise<unknown> {
  const snapshot = engine.snapshot()
  const iterator = snapshot.iterate({ start: 'b', end: null, reverse })
  const rows = []
  for (let page = await iterator.next(count); page.length > 0; page = await iterator.next(count)) {
    expect(page.length).toBeLessThanOrEqual(count)
    rows.push(...page)
  }
  return [rows, await snapshot.getMany(KEYS), KEYS.map((key) => engine.get(key))]
}

it('behaves like a copy of its base, and never changes the base', async () => {
  const counts = fc.integer({ min: 1, max: 4 })
  const property = fc.property(writes, writes, fc.boolean(), counts, async (before, after, reverse, count) => {
    const clock = new ManualClock()
    const read = (engine: StateEngine) => clock.run(readAll(engine, reverse, count))
    const base = new MemoryEngine({ clock })
    await clock.run(write(base, before))
    const original = await read(base)
    const [overlay, twin] = [new OverlayEngine(base, clock), base.clone()]
    await clock.run(Promise.all([write(overlay, after), write(twin, after)]))
    expect(await read(overlay)).toEqual(await read(twin))
    expect(await read(base)).toEqual(original)
  })
  await fc.assert(property)
})
