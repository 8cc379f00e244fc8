import { expect, test } from 'vitest'
import { type HeatReport, joinHeat, NO_END } from './heat.js'
import { HeatLog, type HeatLogDeps } from './heat-log.js'

const sample = (timeMs: number, ...cells: number[]) => ({
  timeMs,
  cells: new Uint8Array(new Float32Array(cells).buffer),
})

test('samples of several nodes add up in shared rows, and a time without samples is a gap', () => {
  const first = { keys: ['a', NO_END], samples: [sample(10_000, 0, 1, 6, 1234.5), sample(40_000, 0, 1, 9, 9)] }
  const second = { keys: ['m', 'q'], samples: [sample(10_000, 0, 1, 7, 0), sample(30_000)] }
  expect(joinHeat([first, second], { starts: [], lastMs: 30_000, silent: [] })).toMatchObject({
    rows: ['', 'a', 'm', 'q'],
    timesMs: [10_000, 20_000, 30_000],
    readsPerSec: [[0, 2, 9, 2], null, [0, 0, 0, 0]],
    writesPerSec: [[0, 412, 412, 412], null, [0, 0, 0, 0]],
  })
})

test.each([
  [3, 256],
  [64, 16],
])('each of %i nodes keeps the heat of %i ranges', (nodes, kept) => {
  const leader = { descriptor: { start: '', end: null }, core: { role: 'leader' } }
  const handlers: (() => HeatReport)[] = []
  new HeatLog({
    clock: { wallMs: () => 0 },
    calls: { handle: (_: unknown, handler: () => HeatReport) => handlers.push(handler) },
    replicas: { replicas: () => Array(300).fill(leader) },
    load: { of: () => ({ readsPerSec: 1, writesPerSec: 0 }) },
    members: { nodeIds: () => Array(nodes) },
    vitals: { decommissioned: [] },
  } as unknown as HeatLogDeps).onSecond()
  expect(new Float32Array(handlers[0]!().samples[0]!.cells.buffer)).toHaveLength(4 * kept)
})

test('one hot range among 5,000 shows in one of 512 rows', () => {
  const starts = Array.from({ length: 5_000 }, (_, i) => String(i).padStart(4, '0'))
  const report = { keys: ['2345', '2346'], samples: [sample(0, 0, 1, 50, 0)] }
  const { rows, readsPerSec } = joinHeat([report], { starts, lastMs: 0, silent: [] })
  expect(rows).toHaveLength(512)
  expect(rows.filter((_, row) => readsPerSec[0]![row] === 50)).toEqual([rows.findLast((row) => row <= '2345')])
})

test('samples from a clock that is far off are left out', () => {
  const report = { keys: [], samples: [sample(0), sample(9e15)] }
  expect(joinHeat([report], { starts: [], lastMs: 1e12, silent: [] }).timesMs).toEqual([])
})
