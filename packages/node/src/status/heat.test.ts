import { expect, test } from 'vitest'
import { type HeatReport, joinHeat, NO_END } from './heat.js'
import { RangeLoadHistory, type RangeLoadHistoryDeps } from './range-load-history.js'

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

test('the rows of a merged range are marked as one, and add up to its rate however many they are', () => {
  const keys = Array.from({ length: 301 }, (_, i) => String(i).padStart(3, '0'))
  const report = { keys, samples: [sample(0, 0, 1, 0, 5, 1, 2, 0, 5), sample(10_000, 0, 300, 0, 13)] }
  const { writesPerSec, continuedRows } = joinHeat([report], { starts: [], lastMs: 10_000, silent: [] })
  expect(continuedRows).toEqual([[], Array.from({ length: 299 }, (_, i) => i + 2)])
  expect(writesPerSec[1]!.reduce((sum, rate) => sum + rate)).toBeCloseTo(13, 1)
})

const descriptorOf = (rangeId: number, start: string, end: string | null, version = 1) => ({
  rangeId,
  start,
  end,
  epoch: { version },
})
const replicaOf = (...range: Parameters<typeof descriptorOf>) => ({
  descriptor: descriptorOf(...range),
  counts: { reads: 0, writes: 0 },
})

/** The index of each replica must be its range's id. */
function nodeWith(replicas: ReturnType<typeof replicaOf>[], nodes = 1) {
  let nowMs = 9_000
  const handlers: (() => HeatReport)[] = []
  const log = new RangeLoadHistory({
    identity: { incarnation: 1 },
    clock: { now: () => nowMs, wallMs: () => nowMs },
    rpc: { handle: (_: unknown, handler: () => HeatReport) => handlers.push(handler) },
    replicas: { replicas: () => replicas, awake: () => replicas, replica: (id: number) => replicas[id] },
    members: { nodeIds: () => Array(nodes) },
    healthStats: { decommissioned: [] },
  } as unknown as RangeLoadHistoryDeps)
  const write = (seconds: number, perReplica: number): void => {
    for (let i = 0; i < seconds; i++) {
      for (const { counts } of replicas) counts.writes += perReplica
      nowMs += 1_000
      log.onSecond()
    }
  }
  return { write, report: handlers[0]! }
}

test.each([1, 5, 9])('a split and a merge after %i seconds of a column leave an even load even', (seconds) => {
  const left = replicaOf(0, '', null)
  const replicas = [left]
  const { write, report } = nodeWith(replicas)
  write(1 + seconds, 400)
  left.descriptor = descriptorOf(0, '', 'm', 2)
  replicas.push(replicaOf(1, 'm', null, 2))
  write(20, 200)
  left.descriptor = descriptorOf(0, '', null, 3)
  replicas.pop()
  write(20, 400)
  const { writesPerSec } = joinHeat([report()], { starts: [], lastMs: 50_000, silent: [] })
  // The requests of the second in which the bounds change count for the old ones.
  expect(writesPerSec.map(String)).toEqual(['200,200', '190,210', '200,200', '220,180', '200,200'])
})

test.each([
  [3, 256],
  [64, 16],
])('each of %i nodes keeps the heat of %i ranges', (nodes, kept) => {
  const replicas = Array.from({ length: 300 }, (_, id) => replicaOf(id, '', null))
  const { write, report } = nodeWith(replicas, nodes)
  write(1, 1)
  expect(new Float32Array(report().samples[0]!.cells.buffer)).toHaveLength(4 * kept)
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
