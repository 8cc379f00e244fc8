import type { ScanPlan } from '@cordillera/ranges'
import { expect, it, vi } from 'vitest'
import { dataKey } from '../engine/engine-keys.js'
import { ALL, keyOf, type Model, withRows } from '../testing/cache-model.js'
import { RowCacheBudget } from './row-cache-budget.js'

/** A store with 900 rows, whose next miss may fill a gap. */
async function afterMisses(bytesMax = 8 << 20): Promise<Model> {
  const model = await withRows(900, { memoryBytesMax: 0, rowCacheBudget: new RowCacheBudget(bytesMax) })
  for (let n = 0; n < 15; n++) expect(await scan(model, { start: keyOf(3 * n), limit: 1 })).toBe(false)
  return model
}

async function scan(model: Model, plan: Partial<ScanPlan>): Promise<boolean> {
  const isHit = await model.read(plan)
  await model.clock.drain()
  return isHit
}

it.each([false, true])('caches the rest of the span of a scan, and no more (reverse: %s)', async (reverse) => {
  const model = await afterMisses()
  const span = { start: keyOf(100), end: keyOf(800) }
  await scan(model, { ...span, reverse })
  expect(await model.read({ ...span, limit: 1_000 })).toBe(true)
  for (const n of [99, 800]) expect(await model.read({ start: keyOf(n), end: keyOf(n + 1) })).toBe(false)
})

it.each([false, true])('reads a little past the end of a finished scan (reverse: %s)', async (reverse) => {
  const model = await afterMisses()
  const spanAt = (step: number) => {
    const n = 470 + (reverse ? -step : step)
    return { start: keyOf(n), end: keyOf(n + 6), reverse }
  }
  await scan(model, spanAt(0))
  expect([await model.read(spanAt(100)), await model.read(spanAt(415))]).toEqual([true, false])
})

it.each([false, true])('reads only a part of a large gap (reverse: %s)', async (reverse) => {
  const model = await afterMisses(300_000)
  const span = { start: keyOf(100), reverse }
  await scan(model, span)
  expect([await model.read({ ...span, limit: 100 }), await model.read({ ...span, limit: 400 })]).toEqual([true, false])
})

it.each([false, true])('reads past a lone page (reverse: %s)', async (reverse) => {
  const model = await afterMisses()
  // A slow engine reads no gap, so this page stays alone.
  model.engine.isSlow = true
  await scan(model, { start: keyOf(400), end: keyOf(410) })
  model.engine.isSlow = false
  expect(await scan(model, { start: keyOf(400), end: keyOf(410) })).toBe(true)
  const span = { start: keyOf(100), end: keyOf(800) }
  await scan(model, { ...span, reverse })
  expect(await model.read({ ...span, limit: 1_000 })).toBe(true)
})

it('caches nothing from a damaged gap, and fails no scan that ends before it', async () => {
  const model = await afterMisses()
  const batch = model.engine.batch()
  batch.put(dataKey(keyOf(500)), new Uint8Array(20))
  await model.clock.run(batch.write())
  await scan(model, { start: keyOf(100) })
  expect(await model.read({ start: keyOf(200) })).toBe(false)
  const damaged = model.store.scan({ ...ALL, start: keyOf(490) })
  await expect(model.clock.run(damaged)).rejects.toMatchObject({ code: 'STATE_DAMAGED' })
})

it('caches nothing if a flush has overtaken it', async () => {
  const model = await afterMisses()
  const [ofScan, ofGap] = [model.engine.snapshot(), model.engine.snapshot()]
  const closed = Promise.withResolvers<void>()
  vi.spyOn(model.engine, 'snapshot')
    .mockReturnValueOnce(ofScan)
    .mockReturnValueOnce({ ...ofGap, close: () => closed.promise })
  await scan(model, { start: keyOf(100) })
  model.write(keyOf(200), 'new')
  await model.flush()
  closed.resolve()
  await model.clock.drain()
  expect(await model.read({ start: keyOf(200) })).toBe(false)
})

it('leaves a slow engine alone', async () => {
  const model = await afterMisses()
  model.engine.isSlow = true
  await scan(model, { start: keyOf(100) })
  expect(await model.read({ start: keyOf(200) })).toBe(false)
})

it('becomes rare if writes undo it again and again', async () => {
  const model = await afterMisses(300_000)
  const snapshots = vi.spyOn(model.engine, 'snapshot')
  let fills = 0
  for (let round = 0; round < 100; round++) {
    snapshots.mockClear()
    expect(await scan(model, { start: keyOf(100) })).toBe(false)
    fills += snapshots.mock.calls.length - 1
    for (let n = 100; n < 400; n++) model.write(keyOf(n), 'new')
    await model.flush()
  }
  expect(fills).toBeGreaterThan(5)
  expect(fills).toBeLessThan(20)
})

it('ends before the store closes', async () => {
  const model = await afterMisses()
  await model.read({ start: keyOf(100) })
  expect(model.engine.openSnapshots).toBe(1)
  await model.clock.run(model.store.close())
  expect([model.engine.openSnapshots, model.store.rowCacheBytes]).toEqual([0, 0])
})
