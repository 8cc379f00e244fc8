import type { RebalancePlan, RebalanceStatus } from '@cordillera/api'
import { mapLimited } from '@cordillera/base'
import { keyAtFraction } from '@cordillera/ranges'
import { defaultMultiRaftLimits } from '@cordillera/replicas'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { PREFIX } from '../workloads/requests.js'

const PHASE_MS = 600_000

test('the plans of a join and a decommission come true on 4 nodes', () => joinAndLeave(4, 32))

test('so they do on 50 nodes', { tags: 'nightly', timeout: 3_600_000 }, () => joinAndLeave(50, 600))

async function joinAndLeave(nodes: number, ranges: number): Promise<void> {
  const sizes = {
    nodes,
    late: 1,
    ranges,
    limits: { ...defaultMultiRaftLimits, stateFlushMs: 3_000, stateFlushWaitMsMax: 0 },
    segmentBytes: 1 << 20,
  }
  const cluster = new SimulatedCluster({ seed: nodes, runTurns: eventLoopTurns, ...sizes })
  const { clock, machines } = cluster
  const settle = <T>(promise: Promise<T>) => cluster.settle(promise, PHASE_MS)
  cluster.startAll()
  await untilReady()
  const { placement, health, router } = cluster.nodes()[0]!
  await settle(placement.setSettings({ snapshotBytesPerSecMax: 64 << 10 }))
  // A leader measures a range after a write, and counts only what has been flushed by then.
  for (const bytes of [100_000, 1]) {
    const put = (i: number) => {
      const key = `${PREFIX}${keyAtFraction((i + 0.5) / ranges)}-${bytes}`
      return router.transactions.write([{ kind: 'put', key, value: Buffer.alloc(bytes, i) }], clock.now() + 9_000)
    }
    await settle(mapLimited([...Array(ranges).keys()], 16, put))
    await clock.run(10_000)
  }
  // Leaders report no changes as small as these, but a new driver hears every size.
  const [system] = (await settle(health.ranges({ rangeId: 1 }))).ranges
  const follower = system!.replicas.find(({ nodeId }) => nodeId !== system!.leader)!
  await settle(placement.startOperator({ kind: 'transfer-leader', rangeId: 1, nodeId: follower.nodeId }))
  await clock.run(10_000)

  /** `runUntil` would ask before every event, and a node looks at all ranges to answer. */
  async function untilReady(): Promise<void> {
    for (const endMs = clock.now() + PHASE_MS; !cluster.isReady(); await clock.run(100))
      expect(clock.now()).toBeLessThan(endMs)
  }

  async function untilBalanced(): Promise<(RebalanceStatus & { atMs: number })[]> {
    const seen = []
    for (const endMs = clock.now() + PHASE_MS; seen.at(-1)?.balanced !== true; await clock.run(500)) {
      expect(clock.now()).toBeLessThan(endMs)
      seen.push({ ...(await settle(health.rebalances.status())), atMs: clock.now() })
    }
    return seen
  }

  async function expectToHappen(plan: RebalancePlan): Promise<number> {
    const startMs = clock.now()
    const seen = await untilBalanced()
    const last = seen.at(-1)!
    const { movesDone, bytesDone } = last
    expect(plan.bytes).toBeGreaterThan(0)
    expect(Math.abs(plan.moves / movesDone - 1)).toBeLessThanOrEqual(0.1)
    expect(Math.abs(plan.bytes / bytesDone - 1)).toBeLessThanOrEqual(0.1)
    expect(plan.durationMsMin).toBeGreaterThan(0)
    expect(plan.durationMsMin).toBeLessThanOrEqual(last.atMs - startMs)
    for (const { durationMsMin, atMs } of seen) expect(durationMsMin).toBeLessThanOrEqual(last.atMs - atMs)
    // `balanced` did not come early.
    const operators = await settle(placement.operators())
    await clock.run(15_000)
    expect((await settle(placement.operators()))[0]).toEqual(operators[0])
    return movesDone
  }

  await untilBalanced()
  const join = await settle(health.rebalances.plan({ add: 1 }))
  machines[nodes]!.start()
  await untilReady()
  expect(await expectToHappen(join)).toBeLessThanOrEqual((1.2 * 3 * ranges) / (nodes + 1))

  const remove = machines.slice(nodes - Math.ceil(nodes / 10), nodes).map(({ node }) => node!.identity.nodeId)
  const leave = await settle(health.rebalances.plan({ remove }))
  for (const nodeId of remove) await settle(placement.startOperator({ kind: 'decommission', nodeId }))
  await expectToHappen(leave)
  expect([...cluster.failures, ...cluster.checker.violations]).toEqual([])
}
