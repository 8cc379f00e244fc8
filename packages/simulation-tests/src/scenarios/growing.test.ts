import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

const RANGES = 8

test('one node grows into three without a needless copy, or a pause between copies', async () => {
  const cluster = new SimulatedCluster({ seed: 11, runTurns: eventLoopTurns, nodes: 1, late: 2, ranges: RANGES })
  const { clock, machines } = cluster
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  await clock.run(10_000)
  machines[1]!.start()
  await clock.run(4_000)
  machines[2]!.start()
  await clock.run(40_000)
  const operators = await cluster.settle(machines[0]!.node!.placement.operators(), 20_000)
  const copies = operators.filter(({ kind }) => kind === 'change-replicas').reverse()
  expect(copies.map(({ state }) => state)).toEqual(Array(2 * (RANGES + 1)).fill('done'))
  // Regular rounds start two copies per second at most.
  expect(Date.parse(copies[8]!.startedAt) - Date.parse(copies[0]!.startedAt)).toBeLessThan(3_000)
  expect(cluster.failures).toEqual([])
})
