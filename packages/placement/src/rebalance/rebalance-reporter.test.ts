import { type NodeId, SeededRandom, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { OnOperatorDone } from '../driver/active-placement-driver.js'
import type { OperatorRecord } from '../operators/operator.js'
import { OperatorBuilder, type OperatorBuilderDeps } from '../operators/operator-builder.js'
import type { ReportedDisk } from '../rules/cluster-state.js'
import { decideDecommission } from '../rules/decommission.js'
import * as slowDisks from '../rules/slow-disks.js'
import { ClusterModel } from '../rules/testing/cluster-model.js'
import { reportBottleneck } from '../rules/testing/report-bottleneck.js'
import { RebalanceReporter, type RebalanceReporterDeps } from './rebalance-reporter.js'

const MIB = 1 << 20

/** A balanced cluster, and a driver that sees it. */
function setUp(localities: number | string[], ranges: number) {
  const names = typeof localities === 'number' ? Array<string>(localities).fill('') : localities
  const cluster = new ClusterModel(names)
  const random = new SeededRandom(1)
  for (let i = 0; i < ranges; i++) {
    const places = new Set([1 + (i % names.length)])
    while (places.size < 3) places.add(1 + random.below(names.length))
    cluster.addRange([...places], { bytes: (24 + random.below(32)) * MIB })
  }
  cluster.settle()
  const clock = new ManualClock()
  const driver = {
    changes: 0,
    states: 0,
    joining: undefined as NodeId | undefined,
    disk: undefined as ReportedDisk | undefined,
    operators: { isCopying: () => false, list: () => [] },
    fingerprint: () => `${driver.changes}`,
    newcomer: () => driver.joining,
    membershipOf: (nodeId: NodeId) => cluster.node(nodeId).membership,
    decommissionOf: (nodeId: NodeId) => decideDecommission(cluster.state(), nodeId),
    clusterState(parts = { hasRanges: true }) {
      if (parts.hasRanges) driver.states++
      const state = cluster.state()
      return { ...state, nodes: state.nodes.map((node) => ({ ...node, disk: driver.disk })) }
    },
  }
  const handlers = new Map<unknown, (request: unknown) => unknown>()
  const members = {
    registered: () => cluster.nodes,
    nodeIds: () => [...cluster.nodes.map(({ nodeId }) => nodeId), driver.joining],
  }
  const builder = new OperatorBuilder({ members } as unknown as OperatorBuilderDeps)
  const placementDriver = { active: driver, builder, onDone: (() => {}) as OnOperatorDone }
  const rpc = { handle: handlers.set.bind(handlers) }
  const placement = { call: (method: unknown, request: unknown) => handlers.get(method)!(request) }
  const placementReporter = { bottleneck: () => reportBottleneck(cluster.state()) }
  const deps = { clock, rpc, placement, driver: placementDriver, placementReporter }
  const rebalances = new RebalanceReporter(deps as unknown as RebalanceReporterDeps)
  /** Reports a finished copy to node 4. */
  const copy = (bytes: number): void => {
    const record = { task: { kind: 'change-replicas', rangeId: 2, add: 4 } }
    placementDriver.onDone(record as OperatorRecord, { leader: 1, bytes } as Parameters<OnOperatorDone>[1])
  }
  return { cluster, clock, driver, rebalances, copy, placementDriver, placementReporter }
}

const codesOf = ({ blockers }: { blockers: readonly { code: string }[] }) => blockers.map(({ code }) => code)

function settleAndCount(cluster: ClusterModel): { moves: number; bytes: number } {
  const done = { moves: 0, bytes: 0 }
  for (let quiet = 0; quiet < 10; quiet = cluster.running.length === 0 ? quiet + 1 : 0) {
    for (const { operator } of cluster.step()) {
      if (operator.kind === 'transfer-leader') continue
      done.moves++
      done.bytes += cluster.ranges.find(({ descriptor }) => descriptor.rangeId === operator.rangeId)!.bytes
    }
  }
  return done
}

it.each([
  [3, 300],
  [7, 420],
  [50, 1_000],
])('on %i nodes with %i ranges, the plans of a join and a decommission come true', async (nodes, ranges) => {
  const { cluster, rebalances } = setUp(nodes, ranges)
  for (const request of [{ add: 1 }, { remove: [2] }]) {
    const plan = await rebalances.plan(request)
    expect(plan).toMatchObject({ feasible: true, isComplete: true, blockers: [] })
    if (request.add) cluster.addNode('')
    else cluster.node(2).membership = 'decommissioning'
    const { moves, bytes } = settleAndCount(cluster)
    expect(Math.abs(plan.moves / moves - 1)).toBeLessThan(0.1)
    expect(Math.abs(plan.bytes / bytes - 1)).toBeLessThan(0.1)
    if (request.add) expect(moves).toBeLessThan((1.2 * 3 * ranges) / (nodes + 1))
    expect((await rebalances.status()).balanced).toBe(true)
  }
})

it('a plan follows its settings, and changes nothing', async () => {
  const { cluster, rebalances } = setUp(5, 50)
  const before = cluster.state()
  const plan = await rebalances.plan({ set: { replicas: 5 } })
  expect(plan).toMatchObject({ feasible: true, moves: 100 })
  expect(plan.nodes.map(({ target }) => target.replicas)).toEqual([50, 50, 50, 50, 50])
  const slower = await rebalances.plan({ set: { replicas: 5, snapshotBytesPerSecMax: MIB } })
  expect(slower.durationMsMin).toBeGreaterThan(10 * plan.durationMsMin)
  expect(await rebalances.plan({ set: { replicas: 1 } })).toMatchObject({ feasible: false, bytes: 0 })
  expect(cluster.state()).toEqual(before)
})

it('a plan says why it cannot work', async () => {
  const why = async ({ rebalances }: ReturnType<typeof setUp>, request: object) => {
    const plan = await rebalances.plan(request)
    expect(plan.feasible).toBe(plan.blockers.length === 0)
    return codesOf(plan)
  }
  const three = setUp(3, 30)
  expect(await why(three, { remove: [1] })).toEqual(['too-few-nodes'])
  expect(await why(three, { remove: [1], add: 1 })).toEqual([])
  expect(await why(three, { set: { replicas: 5 } })).toEqual(['too-few-nodes'])
  expect(await why(three, { set: { replicas: 5 }, add: 2 })).toEqual([])
  const zones = setUp(['zone=a', 'zone=a', 'zone=b', 'zone=b', 'zone=c'], 30)
  expect(await why(zones, { remove: [1] })).toEqual([])
  expect(await why(zones, { remove: [5] })).toEqual(['too-few-zones'])
  expect(await why(zones, { remove: [5], add: 1 })).toEqual([])
  expect(await why(zones, { remove: [5], add: 1, locality: 'zone=a' })).toEqual(['too-few-zones'])
  const small = setUp(4, 40)
  small.driver.disk = { capacityBytes: 1_400 * MIB, freeBytes: 200 * MIB }
  expect(await why(small, { remove: [1] })).toContain('disk-space')
  expect(await why(small, { remove: [1], add: 2 })).toEqual([])
})

const inZones = (names: string): string[] => [...names].map((name) => `zone=${name}`)

it.each([
  ['aabc', { remove: [4] }, 'a failure domain would be left empty'],
  ['aabc', { remove: [1] }, undefined],
  ['aabb', { remove: [1] }, undefined],
  ['aaabbc', { remove: [4] }, 'the system range would no longer survive'],
  ['aaabc', { set: { replicas: 5 } }, 'ranges with 5 replicas would no longer survive'],
  ['aabbc', { set: { replicas: 5 } }, undefined],
  ['abc', { set: { replicas: 5 } }, 'needs a node of its own'],
  ['abc', { set: { replicas: 1 } }, 'a lost disk means lost data'],
])('in the zones %s, the command for %j agrees with its plan', async (zones, request, reason) => {
  const { rebalances } = setUp(inZones(zones), 12)
  expect((await rebalances.plan(request)).feasible).toBe(reason === undefined)
  if (reason === undefined) return await rebalances.check(request)
  const message = expect.stringMatching(`${reason}.*--force`)
  await expect(rebalances.check(request)).rejects.toMatchObject({ code: 'CONFLICT', message })
})

it('a command is refused if a disk would fill up, but waits for a node that is joining', async () => {
  const { cluster, driver, rebalances } = setUp(5, 50)
  driver.disk = { capacityBytes: 1_400 * MIB, freeBytes: 200 * MIB }
  for (const request of [{ remove: [1] }, { set: { replicas: 5 } }])
    await expect(rebalances.check(request)).rejects.toThrow('(disk-space)')
  driver.joining = 6
  await expect(rebalances.check({ remove: [1] })).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  // A decommission that was forced can be repeated without force.
  cluster.node(1).membership = 'decommissioning'
  await rebalances.check({ remove: [1] })
})

it('the last node of a zone counts while it is drained or down, but not once it is dead', async () => {
  const { cluster, rebalances } = setUp(inZones('aabc'), 12)
  cluster.node(4).membership = 'draining'
  await expect(rebalances.check({ remove: [4] })).rejects.toThrow('too-few-zones')
  cluster.setUp([4], false)
  await expect(rebalances.check({ remove: [4] })).rejects.toThrow('too-few-zones')
  cluster.nowMs += cluster.settings.deadAfterMs
  await rebalances.check({ remove: [4] })
})

it('a wrong plan gets a coded error', async () => {
  const { rebalances } = setUp(3, 30)
  await expect(rebalances.plan({ remove: [9] })).rejects.toMatchObject({ code: 'NOT_FOUND' })
  for (const request of [{ add: 1, locality: 'a' }, { locality: 'zone=a' }])
    await expect(rebalances.plan(request)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
})

it('a plan to remove a node that has not registered yet can be repeated', async () => {
  const { driver, rebalances } = setUp(3, 3)
  driver.joining = 4
  await expect(rebalances.plan({ remove: [4] })).rejects.toMatchObject({ code: 'UNAVAILABLE' })
})

it('three nodes can be forced down to one replica, and then remove a dead node', async () => {
  const { cluster, rebalances } = setUp(3, 6)
  const system = cluster.ranges[0]!
  system.descriptor = { ...system.descriptor, rangeId: SYSTEM_RANGE_ID }
  cluster.setUp([3], false)
  cluster.nowMs += cluster.settings.deadAfterMs
  expect(codesOf(await rebalances.plan({ set: { replicas: 1 } }))).toEqual(['single-copy'])
  Object.assign(cluster.settings, { replicas: 1 })
  expect(await rebalances.plan({ remove: [3] })).toMatchObject({ feasible: true, blockers: [] })
})

it('the status moves nothing onto a node that is down, although a plan expects it back', async () => {
  const { cluster, rebalances } = setUp(3, 30)
  cluster.addNode('')
  cluster.addNode('')
  cluster.setUp([4], false)
  const status = await rebalances.status()
  expect(codesOf(status)).toEqual(['node-down'])
  expect(status.nodes[3]).toMatchObject({ state: 'down', target: { replicas: 0, leaders: 0 } })
  expect(status.nodes[4]!.target.replicas).toBeGreaterThan(15)
  expect((await rebalances.plan({ add: 1 })).nodes[3]!.target.replicas).toBeGreaterThan(10)
})

it('the status moves nothing off a node that may still return', async () => {
  const { cluster, rebalances } = setUp(5, 50)
  cluster.setUp([4], false)
  expect(await rebalances.status()).toMatchObject({ balanced: false, moves: 0, blockers: [{ code: 'node-down' }] })
})

it('the status names a node that went down during its first copy', async () => {
  const { cluster, rebalances } = setUp(3, 30)
  cluster.addNode('').liveness = { kind: 'down', sinceMs: cluster.nowMs, writtenOff: 'empty' }
  const range = cluster.ranges[0]!
  const learner = { nodeId: 4, replicaId: 9_999, type: 'learner' } as const
  range.descriptor = { ...range.descriptor, replicas: [...range.descriptor.replicas, learner] }
  expect(codesOf(await rebalances.status())).toEqual(['node-down'])
})

it('a cluster is not balanced while a node joins or waits out its grace period', async () => {
  const { cluster, driver, rebalances } = setUp(3, 30)
  expect((await rebalances.status()).balanced).toBe(true)
  driver.joining = 4
  expect(await rebalances.status()).toMatchObject({ balanced: false, blockers: [{ code: 'node-joining' }] })
  driver.joining = undefined
  cluster.setUp([3], false)
  expect(codesOf(await rebalances.status())).toEqual(['node-down'])
  cluster.setUp([3], true)
  expect(cluster.step()).toEqual([])
  expect(await rebalances.status()).toMatchObject({ balanced: false, moves: 0, blockers: [] })
  settleAndCount(cluster)
  expect((await rebalances.status()).balanced).toBe(true)
})

it('a node that has joined is not called down before its first heartbeat', async () => {
  const { cluster, driver, rebalances } = setUp(3, 30)
  cluster.addNode('')
  cluster.setUp([4], false)
  driver.joining = 4
  const status = await rebalances.status()
  expect([codesOf(status), status.nodes[3]!.state]).toEqual([['node-joining'], 'live'])
  expect(status.nodes[3]!.target.replicas).toBeGreaterThan(15)
})

it('the status of an idle cluster costs nothing until a range changes', async () => {
  const { clock, driver, rebalances } = setUp(3, 30)
  for (let i = 0; i < 3; i++, clock.advance(60_000)) await rebalances.status()
  expect(driver.states).toBe(1)
  driver.changes++
  await rebalances.status()
  expect(driver.states).toBe(2)
})

it('lost nodes stall a rebalance, but a pause does not', async () => {
  const { cluster, clock, rebalances } = setUp(3, 30)
  await rebalances.status()
  clock.advance(3_600_000)
  cluster.setUp([3], false)
  cluster.nowMs += cluster.settings.deadAfterMs
  expect(await rebalances.status()).toMatchObject({ stalledMs: 0, blockers: [{ code: 'no-target' }] })
  clock.advance(60_000)
  cluster.setUp([2], false)
  expect(await rebalances.status()).toMatchObject({ stalledMs: 60_000 })
  expect(codesOf(await rebalances.status())).toContain('no-quorum')

  const paused = setUp(3, 30)
  Object.assign(paused.cluster.settings, { pausedForMs: 5_000 })
  expect(await paused.rebalances.status()).toMatchObject({ balanced: true, blockers: [] })
  paused.cluster.addNode('')
  await paused.rebalances.status()
  paused.clock.advance(60_000)
  const status = await paused.rebalances.status()
  expect(status).toMatchObject({ balanced: false, stalledMs: 0, blockers: [{ code: 'paused' }] })
  expect(Date.parse(status.pause!.until!)).toBe(paused.clock.wallMs() + 5_000)
  expect(status.moves).toBeGreaterThan(15)
})

it('the least time follows from the bytes and the limits, whatever was copied before', async () => {
  const { cluster, rebalances, copy } = setUp(3, 100)
  Object.assign(cluster.settings, { snapshotBytesPerSecMax: MIB })
  cluster.addNode('')
  const { bytes, durationMsMin } = await rebalances.status()
  // The new node receives two copies at once.
  expect(durationMsMin).toBe((1_000 * bytes) / (2 * MIB))
  for (const size of [0, 0, 0, 0, 40 * MIB]) copy(size)
  expect(await rebalances.status()).toMatchObject({ durationMsMin, movesDone: 5, bytesDone: 40 * MIB })
  // With more at once, the cap of each of the four nodes is the limit.
  const wide = await rebalances.plan({ set: { movesPerNodeMax: 8 } })
  expect(wide.durationMsMin).toBe((1_000 * wide.bytes) / (4 * MIB))
})

it('repairs do not count for the least time', async () => {
  const { cluster, rebalances } = setUp(4, 20)
  cluster.setUp([4], false)
  cluster.nowMs += cluster.settings.deadAfterMs
  const { bytes, durationMsMin } = await rebalances.status()
  expect([bytes > 0, durationMsMin]).toEqual([true, 0])
})

it.each([
  ['leaders report', 3],
  ['only the disks show', 1],
])('plans count the compression that %s', async (_, compression) => {
  const { cluster, driver, rebalances } = setUp(4, 100)
  for (const range of cluster.ranges) range.compression = compression
  // Each node holds about 3,000 MiB, which take 1,000 MiB of its disk.
  driver.disk = { capacityBytes: 1_800 * MIB, freeBytes: 800 * MIB }
  expect(await rebalances.plan({ remove: [4] })).toMatchObject({ feasible: true, blockers: [] })
  const { nodes, blockers } = await rebalances.plan({ add: 1 })
  expect(blockers).toEqual([])
  expect(nodes.at(-1)!.target.replicas).toBeGreaterThanOrEqual(54)
})

it('a blocker lists its ranges in order', async () => {
  const { cluster, rebalances } = setUp(3, 3)
  cluster.ranges.reverse()
  cluster.setUp([2, 3], false)
  expect((await rebalances.status()).blockers.at(-1)!.detail).toMatch(/^ranges 2, 3 and 4: /)
})

it('a forecast lets other work run, refuses a second one, and ends with its driver', async () => {
  const { clock, driver, rebalances, placementDriver } = setUp(3, 100)
  const now = clock.now.bind(clock)
  let spentMs = 0
  clock.now = () => now() + spentMs++
  const plan = rebalances.plan({ add: 1 })
  await expect(rebalances.plan({ add: 1 })).rejects.toThrow('busy')
  placementDriver.active = { ...driver }
  expect((await clock.run(plan)).isComplete).toBe(false)
})

/** Makes building a cluster state or projection take 10 ms, and counts the builds in each turn. */
function countWalks({ clock, driver }: ReturnType<typeof setUp>): number[] {
  const turns = [0]
  const [now, after, clusterState] = [clock.now.bind(clock), clock.after.bind(clock), driver.clusterState]
  let spentMs = 0
  const onWalk = (): void => {
    spentMs += 10
    turns.push(turns.pop()! + 1)
  }
  clock.now = () => now() + spentMs
  clock.after = (...timer) => {
    turns.push(0)
    return after(...timer)
  }
  driver.clusterState = (parts = { hasRanges: true }) => {
    if (parts.hasRanges) onWalk()
    return clusterState(parts)
  }
  // Every projection calls this once.
  const build = vi.spyOn(slowDisks, 'findOverworked').mockImplementation(({ ranges }) => {
    if (ranges.length > 0) onWalk()
    return new Set()
  })
  onTestFinished(() => build.mockRestore())
  return turns
}

it('a plan lets other work run after it builds each cluster state or projection', async () => {
  const parts = withBusyRange()
  parts.cluster.saturate()
  const turns = countWalks(parts)
  await parts.clock.run(parts.rebalances.plan({ add: 1 }))
  expect(turns.length).toBeGreaterThan(3)
  expect(Math.max(...turns)).toBe(1)
})

/** Changes a range, as every write does, and reads the metrics 10 s after the last time. */
async function sampleOf({ clock, driver, rebalances }: ReturnType<typeof setUp>) {
  driver.changes++
  rebalances.sample()
  await clock.run(sleep(clock, 10_000))
  return rebalances.sample()
}

it('the metrics of a balanced cluster cost one forecast in five minutes, and no report', async () => {
  const parts = setUp(3, 30)
  const bottleneck = vi.spyOn(parts.placementReporter, 'bottleneck')
  for (let i = 0; i < 58; i++) expect(await sampleOf(parts)).toMatchObject({ moves: 0, bytes: 0, stalledMs: 0 })
  expect(parts.driver.states).toBe(2)
  expect(bottleneck).not.toHaveBeenCalled()
})

it('the metrics show a join at once, and follow its moves to the end', async () => {
  const parts = setUp(3, 30)
  await sampleOf(parts)
  parts.cluster.addNode('')
  await sampleOf(parts)
  expect((await sampleOf(parts))!.moves).toBeGreaterThan(15)
  settleAndCount(parts.cluster)
  await sampleOf(parts)
  expect(await sampleOf(parts)).toMatchObject({ moves: 0, stalledMs: 0 })
})

it('a new weight ends the balance at once, even if the last forecast is still fresh', async () => {
  const { cluster, clock, driver, rebalances } = setUp(4, 40)
  // A forecast stays fresh for ten times as long as it took, so this one must take some time.
  const now = vi.spyOn(clock, 'now').mockImplementation(() => driver.states)
  onTestFinished(() => now.mockRestore())
  expect((await rebalances.status()).balanced).toBe(true)
  cluster.node(4).weight = 0.5
  driver.changes++
  expect((await rebalances.status()).balanced).toBe(false)
})

it('the metrics show moves that no node or setting has caused, as soon as they start', async () => {
  const parts = setUp(4, 40)
  await sampleOf(parts)
  for (let i = 0; i < 40; i++) parts.cluster.addRange([1, 2, 3], { bytes: 40 * MIB })
  parts.cluster.step()
  await sampleOf(parts)
  expect((await sampleOf(parts))!.moves).toBeGreaterThan(5)
})

it('the metrics show a blocker that comes without any sign within five minutes', async () => {
  const parts = setUp(3, 30)
  await sampleOf(parts)
  parts.cluster.ranges[1]!.leader = 0
  for (let i = 0; i < 30; i++) await sampleOf(parts)
  expect((await sampleOf(parts))!.stalledMs).toBeGreaterThan(0)
})

it('counts the bytes that have not reached the tables yet', async () => {
  const { driver, rebalances } = setUp(3, 8)
  const { clusterState } = driver
  driver.clusterState = (parts) => {
    const whole = clusterState(parts)
    return { ...whole, ranges: whole.ranges.map((range) => ({ ...range, bytes: 0, unflushedBytes: MIB })) }
  }
  const { moves, bytes, nodes } = await rebalances.plan({ add: 1 })
  expect([moves, bytes, nodes[0]!.now.bytes]).toEqual([6, 6 * MIB, 8 * MIB])
})

it('a cluster is not balanced during a scatter, which does not show as a pause', async () => {
  const { cluster, rebalances } = setUp(3, 30)
  Object.assign(cluster.settings, { isScattering: true })
  expect(await rebalances.status()).toMatchObject({ balanced: false, pause: null, blockers: [{ code: 'scattering' }] })
  const plan = await rebalances.plan({ add: 1 })
  expect(plan.feasible).toBe(true)
  expect(plan.moves).toBeGreaterThan(15)
})

it('a cluster is not balanced while large ranges split, unless they never do', async () => {
  const { cluster, clock, rebalances } = setUp(3, 30)
  Object.assign(cluster.settings, { rangeSplitBytes: 16 * MIB })
  for (let i = 0; i < 3; i++, clock.advance(20_000)) {
    expect(codesOf(await rebalances.status())).toContain('splitting')
    for (const count = cluster.ranges.length; cluster.ranges.length === count;) cluster.step()
  }
  await rebalances.status()
  clock.advance(30_000)
  expect(codesOf(await rebalances.status())).not.toContain('splitting')
})

it('shows no percentage while a large range must split before it is copied', async () => {
  const { cluster, rebalances, copy } = setUp(3, 0)
  cluster.addRange([1], { bytes: 5_000 * MIB })
  copy(MIB)
  const status = await rebalances.status()
  expect(status).toMatchObject({ balanced: false, bytes: 10_000 * MIB, percentDone: 0 })
  expect(codesOf(status)).toEqual(['split-first'])
  expect(await rebalances.plan({})).toMatchObject({ feasible: true })
})

/** Three nodes and one range, whose puts will fill its leader's link. */
function withBusyRange() {
  const parts = setUp(3, 1)
  Object.assign(parts.cluster, { capacity: { link: 1e6 }, writeFraction: 1, valueBytes: 16 << 10 })
  parts.cluster.ranges[0]!.load = 1
  return parts
}

it('a cluster is not balanced until the last split for a full link', async () => {
  const { cluster, clock, driver, rebalances } = withBusyRange()
  expect(await rebalances.status()).toMatchObject({ balanced: true, bottleneck: null })
  cluster.overload()
  expect(await rebalances.status()).toMatchObject({
    balanced: false,
    blockers: [{ code: 'splitting', detail: 'range 2: waiting to split for load' }],
    bottleneck: { nodeId: 1, resource: 'link', remedy: 'relieving' },
  })
  const advance = (): number => {
    clock.advance(1_000)
    driver.changes++
    const decided = cluster.step().length
    cluster.saturate()
    return decided
  }
  for (let seconds = 0; !(await rebalances.status()).balanced; advance()) expect(seconds++).toBeLessThan(120)
  expect((await rebalances.status()).bottleneck).toMatchObject({ remedy: 'add-nodes' })
  expect(Array.from({ length: 60 }, advance)).toEqual(Array(60).fill(0))
})

it('a split for a full disk is due as soon as a node joins', async () => {
  const { cluster, rebalances } = withBusyRange()
  cluster.capacity = { disk: 1e6 }
  cluster.overload()
  expect(await rebalances.status()).toMatchObject({ balanced: true, bottleneck: { remedy: 'add-nodes' } })
  cluster.addNode('')
  expect(codesOf(await rebalances.status())).toEqual(['splitting'])
})

it('a pause blocks a split for a full link', async () => {
  const { cluster, rebalances } = withBusyRange()
  Object.assign(cluster.settings, { pausedForMs: 5_000 })
  cluster.overload()
  expect(codesOf(await rebalances.status())).toEqual(['paused', 'splitting'])
})

it('a busy range that never finds a split key does not keep a cluster unbalanced', async () => {
  const { cluster, clock, rebalances } = withBusyRange()
  cluster.overload()
  cluster.ranges[0]!.lastChangedMs = cluster.nowMs
  expect(await rebalances.status()).toMatchObject({ balanced: false, bottleneck: { remedy: 'no-sample' } })
  clock.advance(60_000)
  expect(await rebalances.status()).toMatchObject({ balanced: true, bottleneck: { remedy: 'no-sample' } })
})

it('a plan gives each load as a ratio to one mean, so that a join shows its relief', async () => {
  const { cluster, rebalances } = setUp(3, 30)
  expect((await rebalances.plan({ add: 1 })).nodes.map(({ now }) => now.load)).toEqual([null, null, null, null])
  for (const range of cluster.ranges) range.load = 200
  cluster.addBottleneck('cpu')
  const { nodes, loadResources } = await rebalances.plan({ add: 1 })
  expect(loadResources).toEqual(['cpu'])
  expect(nodes.map(({ now }) => now.load)).toEqual([4 / 3, 4 / 3, 4 / 3, 0].map((load) => expect.closeTo(load, 0.5)))
  for (const { target } of nodes) expect(target.load).toBeCloseTo(1, 0.5)
})

it('a plan gives the zone of each node, and how full its disk is and will be', async () => {
  const { driver, rebalances } = setUp(['zone=a', 'zone=b', 'zone=c'], 30)
  expect((await rebalances.plan({})).nodes[0]).toMatchObject({ locality: 'zone=a', now: { diskFill: null } })
  driver.disk = { capacityBytes: 4_000 * MIB, freeBytes: 2_000 * MIB }
  const { nodes } = await rebalances.plan({ add: 1, locality: 'zone=a' })
  expect(nodes.map(({ now }) => now.diskFill)).toEqual([0.5, 0.5, 0.5, 0])
  for (const { now, target } of nodes)
    expect(target.diskFill! - now.diskFill!).toBeCloseTo((target.bytes - now.bytes) / (4_000 * MIB))
  expect(nodes[3]!.target.diskFill).toBeGreaterThan(0.1)
})

it('the data of a copy counts for its node only once it has arrived', async () => {
  const { cluster, driver, rebalances } = setUp(3, 30)
  cluster.addNode('')
  const { clusterState } = driver
  driver.clusterState = (parts) => {
    const whole = clusterState(parts)
    const ranges = whole.ranges.map((range, at) => {
      const replicas = [...range.descriptor.replicas, { nodeId: 4, replicaId: 9_999, type: 'learner' } as const]
      return at === 1 ? { ...range, descriptor: { ...range.descriptor, replicas } } : range
    })
    return { ...whole, ranges }
  }
  expect((await rebalances.plan({})).nodes[3]!.now).toMatchObject({ replicas: 1, bytes: 0 })
})

it.each(['draining', 'decommissioning'] as const)('a %s node that does not answer is down', async (membership) => {
  const { cluster, rebalances } = setUp(4, 20)
  cluster.node(4).membership = membership
  cluster.setUp([4], false)
  expect((await rebalances.status()).nodes[3]!.state).toBe('down')
})

it('a blocker does not count decommissioned nodes', async () => {
  const { cluster, rebalances } = setUp(3, 5)
  cluster.addNode('').membership = 'decommissioned'
  cluster.setUp([3], false)
  cluster.nowMs += cluster.settings.deadAfterMs
  expect((await rebalances.status()).blockers).toMatchObject([{ detail: expect.stringContaining('2 of 3 accept') }])
})
