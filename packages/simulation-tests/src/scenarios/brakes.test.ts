import { mapLimited } from '@cordillera/base'
import { keyAtFraction } from '@cordillera/ranges'
import { defaultMultiRaftLimits } from '@cordillera/replicas'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { PREFIX } from '../workloads/requests.js'

const RANGES = 4
const RANGE_BYTES = 2_000_000
const CAP = 64 << 10
/** The time that the cap allows for one range. */
const COPY_MS = (1_000 * RANGE_BYTES) / CAP

/** Three nodes hold the data under the lowest cap, and a fourth has just joined. */
async function startCapped(settings: object = {}) {
  const limits = { ...defaultMultiRaftLimits, stateFlushMs: 3_000, stateFlushWaitMsMax: 0 }
  const sizes = { nodes: 3, late: 1, ranges: RANGES, limits, segmentBytes: 1 << 20 }
  const cluster = new SimulatedCluster({ seed: 1, runTurns: eventLoopTurns, ...sizes })
  const { clock, machines } = cluster
  const settle = <T>(promise: Promise<T>) => cluster.settle(promise, 120_000)
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  const { placement, health, router } = cluster.nodes()[0]!
  await settle(placement.setSettings({ snapshotBytesPerSecMax: CAP, ...settings }))
  const put = (i: number) => {
    const key = `${PREFIX}${keyAtFraction(((i % RANGES) + 0.5) / RANGES)}-${i}`
    const value = Buffer.alloc(RANGE_BYTES / 10, i)
    return router.transactions.write([{ kind: 'put', key, value }], clock.now() + 9_000)
  }
  await settle(mapLimited([...Array(10 * RANGES).keys()], 4, put))
  await clock.run(10_000)
  machines[3]!.start()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  await clock.run(8_000)
  const running = async () => (await settle(placement.operators())).filter(({ state }) => state === 'running')
  const dataVotersOn = async (node: number) => {
    const { ranges } = await settle(health.ranges({ node }))
    const votes = ranges.filter(({ replicas }) => replicas.some((one) => one.nodeId === node && one.type === 'voter'))
    return votes.filter(({ bytes }) => bytes > RANGE_BYTES / 2).length
  }
  const added = machines[3]!.node!.identity.nodeId
  return { cluster, settle, placement, running, dataVotersOn, added }
}

const PAUSED = { rebalancePausedUntilMs: 8e15 }

test('a low cap on the speed of copies does not slow down repairs', async () => {
  const { cluster, settle, placement, dataVotersOn, added } = await startCapped(PAUSED)
  const { nodeId } = cluster.machines[2]!.node!.identity
  cluster.machines[2]!.crash('killed')
  await cluster.clock.run(8_000)
  await settle(placement.startOperator({ kind: 'decommission', nodeId }))
  await cluster.clock.run(COPY_MS / 2)
  expect(await dataVotersOn(added)).toBe(RANGES)
  expect([...cluster.failures, ...cluster.checker.violations]).toEqual([])
})

test('it slows down other moves, and a pause with a cancellation stops them', async () => {
  const { cluster, settle, placement, running, dataVotersOn, added } = await startCapped()
  await settle(placement.setSettings(PAUSED))
  const moves = await running()
  expect(moves).not.toEqual([])
  for (const { operatorId } of moves) await settle(placement.cancelOperator(operatorId))
  await cluster.clock.run(COPY_MS + 15_000)
  expect([await running(), await dataVotersOn(added)]).toEqual([[], 0])
  expect([...cluster.failures, ...cluster.checker.violations]).toEqual([])
})

test('a recommission stops a decommission, which a pause does not', async () => {
  const { cluster, settle, placement, running, dataVotersOn } = await startCapped(PAUSED)
  const { nodeId } = cluster.machines[2]!.node!.identity
  await settle(placement.startOperator({ kind: 'decommission', nodeId }))
  await cluster.clock.run(8_000)
  expect((await running()).length).toBeGreaterThan(1)
  await settle(placement.startOperator({ kind: 'recommission', nodeId }))
  await cluster.clock.run(3 * COPY_MS)
  expect(await running()).toEqual([])
  // The two moves that had begun have finished.
  expect(await dataVotersOn(nodeId)).toBeGreaterThanOrEqual(RANGES - 2)
  expect([...cluster.failures, ...cluster.checker.violations]).toEqual([])
})
