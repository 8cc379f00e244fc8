import { type Key, silentLogger, sleep, unavailable } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { RangeOperations } from '@cordillera/range-operations'
import { type Descriptor, systemKey } from '@cordillera/ranges'
import type { SystemTable, TableRow } from '@cordillera/router'
import { RpcEndpoint } from '@cordillera/rpc'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { RangeReport } from '../heartbeats/heartbeat-rpc.js'
import type { OperatorRecord } from '../operators/operator.js'
import { BY_COMMAND } from '../operators/operator-controller.js'
import { explainRange } from '../rules/explain.js'
import { IDLE, NO_RATES } from '../rules/resources.js'
import * as slowDisks from '../rules/slow-disks.js'
import { PinnedSplitKeys } from '../tables/pinned-split-keys.js'
import { PlacementDriver } from './placement-driver.js'
import { PlacementHealthReporter } from './placement-health-reporter.js'

const RANGES = 4_000
const unexpected = (): never => {
  throw new Error('no operator should start')
}

function rangeReport(at: number, bytes = 0): RangeReport {
  const nameOf = (i: number): string => `${i}`.padStart(5, '0')
  const descriptor: Descriptor = {
    rangeId: at + 1,
    start: at === 0 ? '' : nameOf(at),
    end: at === RANGES - 1 ? null : nameOf(at + 1),
    epoch: { version: 1, confVersion: 1 },
    replicas: [{ replicaId: at + 1, nodeId: 1, type: 'voter' }],
  }
  const load = { isLoadKnown: true, ...NO_RATES, loadMaxPerSec: 0 }
  return { descriptor, term: 1, bytes, ...load, unchangedMs: 0, behind: [] }
}

/** The driver of a single-node cluster. */
function startDriver({ isStandalone = false, middleKey = unexpected as () => Promise<Key | undefined> } = {}): {
  readonly driver: PlacementDriver
  readonly clock: ManualClock
  readonly rows: TableRow[]
  readonly counts: { states: number; lookups: number }
  readonly store: { isHealthy: boolean }
  /** Sends a heartbeat every second, and returns how many rounds ran the rules. */
  roundsIn(seconds: number, changes?: readonly RangeReport[]): Promise<number>
} {
  const clock = new ManualClock()
  const rows: TableRow[] = []
  const counts = { states: 0, lookups: 0 }
  const store = { isHealthy: true }
  // Only the first range is not in `initialDescriptors`, so each build of the state looks up
  // exactly one pin.
  const has = vi.spyOn(PinnedSplitKeys.prototype, 'has').mockImplementation(() => ++counts.states > 0)
  onTestFinished(() => has.mockRestore())
  const driver = new PlacementDriver({
    table: {
      list: async (prefix: Key) => rows.filter(({ key }) => key.startsWith(prefix)),
      get: async (key: Key) => rows.find((row) => row.key === key),
    } as Partial<SystemTable> as SystemTable,
    ids: { allocate: unexpected },
    clock,
    logger: silentLogger,
    rpc: new RpcEndpoint(1, { isUp: () => false, callRpc: () => expect.unreachable() }),
    members: {
      registered: () => [{ nodeId: 1, peerAddress: '', httpAddress: '', locality: '' }],
      machineOf: (nodeId: number) => nodeId,
      nodeIds: () => [1],
    },
    storeMonitor: { isHealthy: () => store.isHealthy, isOnlySlow: () => false, wouldDecline: () => !store.isHealthy },
    router: { descriptors: () => [] },
    operations: {
      finder: {
        fetchCached: async () => counts.lookups++,
        require: async (id: number) => rangeReport(id - 1).descriptor,
      },
      splitter: { middleKey },
    } as unknown as RangeOperations,
    initialDescriptors: Array.from({ length: RANGES - 1 }, (_, at) => rangeReport(at + 1).descriptor),
    isStandalone,
  })
  let sequence = 0
  const roundsIn = async (seconds: number, changes: readonly RangeReport[] = []): Promise<number> => {
    const before = counts.states
    for (let second = 0; second < seconds; second++) {
      driver.onHeartbeat(1, {
        incarnation: 1,
        sequence: ++sequence,
        isFull: sequence === 1,
        ranges: changes,
        loadDrift: 1,
        utilization: IDLE,
        bottlenecks: [],
      })
      driver.onRound()
      await clock.run(sleep(clock, 1_000))
    }
    return counts.states - before
  }
  driver.onLeading()
  return { driver, clock, rows, counts, store, roundsIn }
}

it('starts with the first heartbeat on a standalone node', async () => {
  const { driver, counts, roundsIn } = startDriver({ isStandalone: true })
  expect(driver.current).toBeUndefined()
  await roundsIn(
    4,
    Array.from({ length: RANGES }, (_, at) => rangeReport(at)),
  )
  expect(counts.states).toBeGreaterThan(0)
  driver.onLeadingEnded()
  await expect(roundsIn(1)).rejects.toMatchObject({ code: 'UNAVAILABLE' })
})

it('a range counts as unsplittable while its leader finds no split key, but not after a timeout', async () => {
  const middleKey = vi.fn<() => Promise<Key | undefined>>().mockRejectedValue(unavailable('no leader answers'))
  const { driver, roundsIn } = startDriver({ middleKey })
  const ranges = Array.from({ length: RANGES }, (_, at) => rangeReport(at, at === 1 ? 2 ** 32 : 0))
  await roundsIn(4, ranges)
  expect(middleKey).toHaveBeenCalled()
  expect(driver.active.clusterState().unsplittable).toEqual(new Set())
  middleKey.mockResolvedValue(undefined)
  await roundsIn(1)
  expect(driver.active.clusterState().unsplittable).toEqual(new Set([2]))
})

it('tells the health while half of a split is not reported yet', async () => {
  const { driver, clock, roundsIn } = startDriver()
  await roundsIn(3, [rangeReport(0), rangeReport(1)])
  expect(driver.active.tryClusterState()).toBeUndefined()
  expect(await new PlacementHealthReporter(clock, driver).health()).toMatchObject({ replicas: 1 })
})

it('tells the health of complete ranges without building their state', async () => {
  const { driver, clock, counts, roundsIn } = startDriver()
  await roundsIn(
    3,
    Array.from({ length: RANGES }, (_, at) => rangeReport(at)),
  )
  const before = counts.states
  expect(await new PlacementHealthReporter(clock, driver).health()).toEqual({
    isEnabled: true,
    isPaused: false,
    replicas: 1,
    shortage: null,
    bottleneck: null,
  })
  expect(counts.states).toBe(before)
})

it('reports pause between their walks over the ranges, and callers share a bottleneck report', async () => {
  const { driver, clock, counts, roundsIn } = startDriver()
  await roundsIn(3)
  const ranges = Array.from({ length: RANGES }, (_, at) => {
    const report = { ...rangeReport(at), readsPerSec: 1 }
    const learner = { replicaId: RANGES + at + 1, nodeId: 2, type: 'learner' } as const
    const { descriptor } = report
    return { ...report, descriptor: { ...descriptor, replicas: [...descriptor.replicas, learner] } }
  })
  const figures = { loadDrift: 1, utilization: { ...IDLE, cpu: 1 }, bottlenecks: [] }
  driver.onHeartbeat(1, { incarnation: 1, sequence: 4, isFull: true, ranges, ...figures })
  const state = driver.active.clusterState({ hasRanges: false })
  const nodes = state.nodes.map((node) => ({ ...node, bottlenecks: ['cpu' as const] }))
  // Every projection calls this once. Building the state or a projection of all ranges takes 10 ms.
  const projections = vi.spyOn(slowDisks, 'findOverworked')
  onTestFinished(() => projections.mockRestore())
  const walks = () => counts.states + projections.mock.calls.filter(([one]) => one.ranges.length > 1).length
  const now = clock.now.bind(clock)
  clock.now = () => now() + 10 * walks()
  const after = clock.after.bind(clock)
  const marks = [walks()]
  clock.after = (...timer) => {
    marks.push(walks())
    return after(...timer)
  }
  const reports = new PlacementHealthReporter(clock, driver)
  const ask = () => reports.bottleneck(driver.active, { ...state, nodes })
  const [first, second] = await clock.run(Promise.all([ask(), ask()]))
  expect(second).toBe(first)
  await clock.run(reports.health())
  marks.push(walks())
  expect(marks.length).toBeGreaterThan(4)
  expect(Math.max(...marks.slice(1).map((mark, at) => mark - marks[at]!))).toBe(1)
})

it('pauses in proportion to the number of ranges, and longer while nothing changes', async () => {
  const { rows, store, roundsIn } = startDriver()
  await roundsIn(
    3,
    Array.from({ length: RANGES }, (_, at) => rangeReport(at)),
  )
  // Every 2 s during the node's grace period, then every 64 s.
  expect(await roundsIn(4)).toBe(2)
  await roundsIn(68)
  expect(await roundsIn(128)).toBe(2)
  expect(await roundsIn(4, [rangeReport(7, 1)])).toBeGreaterThan(0)
  await roundsIn(3)
  let rounds = 0
  for (let second = 1; second <= 20; second++) rounds += await roundsIn(1, [rangeReport(7, second << 10)])
  expect(rounds).toBe(10)
  await roundsIn(64)
  store.isHealthy = false
  expect(await roundsIn(2)).toBe(1)
  await roundsIn(64)
  rows.push({ key: systemKey('membership', 1), version: 1, value: { nodeId: 1, membership: 'draining' } })
  expect(await roundsIn(7)).toBe(1)
})

it('runs the rules as soon as a pause of rebalancing ends, although nothing else changes', async () => {
  const { driver, clock, rows, roundsIn } = startDriver()
  rows.push({ key: systemKey('settings'), version: 1, value: { rebalancePausedUntilMs: clock.wallMs() + 30_000 } })
  await roundsIn(
    20,
    Array.from({ length: RANGES }, (_, at) => rangeReport(at)),
  )
  expect(await roundsIn(9)).toBe(0)
  expect((await new PlacementHealthReporter(clock, driver).health())?.isPaused).toBe(true)
  expect(await roundsIn(3)).toBe(1)
  expect((await new PlacementHealthReporter(clock, driver).health())?.isPaused).toBe(false)
})

it('looks up leaderless ranges, but not while a starting cluster is electing leaders', async () => {
  const { counts, roundsIn } = startDriver()
  for (let at = 1; at <= 6; at++) await roundsIn(4, [rangeReport(at)])
  expect(counts.lookups).toBe(0)
  await roundsIn(5)
  expect(counts.lookups).toBe(1)
  // After the first 30 s, new leaders no longer postpone the lookup.
  for (let at = 7; at <= 11; at++) await roundsIn(4, [rangeReport(at)])
  expect(counts.lookups).toBeGreaterThanOrEqual(4)
})

it('uses new settings once a refresh resolves, even if a later one is still reading', async () => {
  const { driver, rows, roundsIn } = startDriver()
  await roundsIn(2)
  rows.push({ key: systemKey('settings'), version: 1, value: { rangeSplitLoadPerSec: 7 } })
  const first = driver.active.refresh()
  vi.spyOn(driver.active.memberships, 'refresh').mockReturnValue(new Promise(() => {}))
  void driver.active.refresh()
  await first
  const { settings } = driver.onHeartbeat(1, {
    incarnation: 1,
    sequence: 3,
    isFull: false,
    ranges: [],
    loadDrift: 1,
    utilization: IDLE,
    bottlenecks: [],
  })
  expect(settings?.rangeSplitLoadPerSec).toBe(7)
})

it('does not wait for the effect of a transfer that a later one has undone', async () => {
  const { driver, roundsIn } = startDriver()
  await roundsIn(
    3,
    Array.from({ length: RANGES }, (_, at) => rangeReport(at)),
  )
  const recent = vi.spyOn(driver.active.operators, 'recent')
  const transfer = (nodeId: number, isLast: boolean) => {
    const record = { state: 'done', task: { kind: 'transfer-leader', rangeId: 5, nodeId } } as OperatorRecord
    return { ...record, isLast }
  }
  const idle = explainRange(driver.active.clusterState(), 5)
  // The heartbeats say that node 1 leads.
  recent.mockReturnValue([transfer(2, true)])
  expect(explainRange(driver.active.clusterState(), 5)).not.toEqual(idle)
  recent.mockReturnValue([transfer(2, false), transfer(1, true)])
  expect(explainRange(driver.active.clusterState(), 5)).toEqual(idle)
})

it("cancels the rules' transfer to a node that would decline it, but not an administrator's", async () => {
  const { driver, store, roundsIn } = startDriver()
  await roundsIn(
    3,
    Array.from({ length: RANGES }, (_, at) => rangeReport(at)),
  )
  const transfers = ['load: uneven', BY_COMMAND].map((reason, operatorId) => {
    const task = { kind: 'transfer-leader', rangeId: 5 + operatorId, nodeId: 1 }
    return { operatorId, reason, state: 'running', task } as OperatorRecord
  })
  vi.spyOn(driver.active.operators, 'list').mockReturnValue(transfers)
  const cancel = vi.spyOn(driver.active.operators, 'cancel').mockResolvedValue(transfers[0]!)
  expect(await roundsIn(2)).toBe(1)
  expect(cancel).not.toHaveBeenCalled()
  store.isHealthy = false
  await roundsIn(2)
  expect(cancel.mock.calls).toEqual([[0, 'node 1 has become unhealthy']])
})
