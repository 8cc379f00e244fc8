import { every } from '@cordillera/base'
import { isFrozen } from '@cordillera/ranges'
import type { SimulatedClusterOptions, SimulatedNode } from '@cordillera/simulator'
import { afterEach, describe, expect, test } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { PREFIX, put } from '../workloads/requests.js'

/**
 * One follower is alive, but sick. The other two replicas are a healthy quorum, so no background
 * work may make clients wait for the third. Clients write to the right one of two small ranges.
 */
let world: WatchFixture
let sick: SimulatedNode
let gateway: SimulatedNode
let rightId: number
let slowestMs: number
let freezes: number

const LEFT_ID = 2
const SICKNESSES = {
  'a full disk': () => sick.fillDisk(0),
  'a stalled state database': () => sick.engine.stallWrites(),
  'a stalled log': () => sick.stallSyncs(),
  'a slow link': () => world.cluster.network.narrowHost(sick.address, 15),
}
const EACH = Object.keys(SICKNESSES) as (keyof typeof SICKNESSES)[]

const idOf = ({ node }: SimulatedNode): number => node!.identity.nodeId
const placement = () => gateway.node!.placement
const isMerged = (): boolean => world.replicaOf(gateway, 'z')?.descriptor.rangeId === LEFT_ID
const merge = () => outcomeOf({ kind: 'merge', rangeId: LEFT_ID })

async function startIdle(options: Partial<SimulatedClusterOptions> = {}): Promise<void> {
  world = await WatchFixture.start({ ranges: 1, segmentBytes: 1 << 20, ...options }, { rangeMergeCooldownMs: 10_000 })
  const { machines } = world.cluster
  // Unlike the command, this leaves the boundary free to merge.
  const { finder, rangeIds, splitter } = world.node.operations
  const { epoch } = await world.settle(finder.require(LEFT_ID))
  rightId = await world.settle(rangeIds.allocate())
  await world.settle(splitter.split({ rangeId: LEFT_ID, version: epoch.version, key: `${PREFIX}m`, rightId }, 10_000))
  await world.pass(10_000)
  gateway = machines.find(({ replicas }) => replicas.some((one) => one.descriptor.rangeId === 1 && one.isReadyLeader))!
  sick = machines.findLast((machine) => machine.node && machine !== gateway)!
  await world.operate({ kind: 'drain', nodeId: idOf(sick) })
}

async function start(options: Partial<SimulatedClusterOptions> = {}): Promise<void> {
  await startIdle(options)
  const { clock } = world.cluster
  slowestMs = 0
  freezes = 0
  let wasFrozen = false
  every(clock, 5, () => {
    const isNow = gateway.replicas.some(({ descriptor }) => isFrozen(descriptor))
    if (isNow && !wasFrozen) freezes++
    wasFrozen = isNow
  })
  every(clock, 50, () => {
    const sentAtMs = clock.now()
    const onEnded = (): void => {
      slowestMs = Math.max(slowestMs, clock.now() - sentAtMs)
    }
    put(gateway.node!, `${PREFIX}z`, 'v'.repeat(1_000), world.deadlineMs, {}).then(onEnded, onEnded)
  })
}

async function fallSick(sickness: keyof typeof SICKNESSES): Promise<void> {
  SICKNESSES[sickness]()
  await world.pass(8_000)
  slowestMs = 0
}

/** The error of the operator, or else its state after ten seconds at most. */
async function outcomeOf(request: Parameters<WatchFixture['operate']>[0]): Promise<string> {
  const { operatorId } = await world.settle(placement().startOperator(request))
  const { state, error } = await world.settle(placement().awaitOperator(operatorId, 10_000))
  return error?.detail ?? state
}

async function whyApart(): Promise<{ readonly code: string; readonly detail: string }> {
  const { decisions } = await world.settle(placement().explain(LEFT_ID))
  return decisions.find(({ kind }) => kind === 'merge')!
}

afterEach(() => expect([...world.cluster.checker.violations, ...world.cluster.failures]).toEqual([]))

describe('a merge', () => {
  test.each(EACH)('freezes nothing while a follower has %s, and says why', async (sickness) => {
    await start()
    await fallSick(sickness)
    await world.settle(placement().setSettings({ placementEnabled: true }))
    await world.pass(8_000)
    const { detail } = await whyApart()
    const refusal = await merge()
    expect(refusal).toContain(`a merge needs every replica, but node ${idOf(sick)} `)
    expect(detail).toContain(refusal)
    expect(freezes).toBe(0)
    expect(slowestMs).toBeLessThan(250)
  })

  test.each(EACH)('ends its freeze quickly if a follower gets %s just after the check', async (sickness) => {
    await start()
    const left = world.replicaOf(world.leaderOf('a'), 'a')!
    const { operatorId } = await world.settle(placement().startOperator({ kind: 'merge', rangeId: LEFT_ID }))
    await world.until(() => left.descriptor.merge !== undefined)
    SICKNESSES[sickness]()
    const { state } = await world.settle(placement().awaitOperator(operatorId, 10_000))
    await world.pass(2_000)
    expect(state).not.toBe('running')
    expect(freezes).toBe(1)
    expect(slowestMs).toBeLessThan(1_000)
  })

  test('waits longer after each failure, holds up no drain, and succeeds after the cure', async () => {
    await startIdle()
    await fallSick('a stalled state database')
    await world.settle(placement().setSettings({ placementEnabled: true }))
    await world.pass(45_000)
    const merges = (await world.settle(placement().operators())).filter(({ kind }) => kind === 'merge')
    expect(merges.map(({ state }) => state)).toEqual(['failed', 'failed'])
    expect(await outcomeOf({ kind: 'drain', nodeId: idOf(world.leaderOf('z')) })).toBe('done')
    sick.releaseState()
    await world.pass(30_000)
    expect((await whyApart()).code).toBe('MERGE_FAILED')
    await world.until(isMerged, 40_000)
  })

  test('succeeds if all nodes are far apart', async () => {
    await start({ delays: { minMs: 100, maxMs: 120, rareEvery: 1_000, rareMs: 0 } })
    expect(await merge()).toBe('done')
  })

  test('succeeds if one follower is far away, and has a disk that is slow but healthy', async () => {
    await startIdle()
    for (const { address } of world.cluster.machines) {
      world.cluster.network.slow(address, sick.address, 200)
      world.cluster.network.slow(sick.address, address, 200)
    }
    sick.syncExtraMs = 100
    // A sudden rise in latency looks like lost packets at first.
    await world.pass(10_000)
    const { storeMonitor } = gateway.replicas[0]!.shared
    await world.until(() => storeMonitor.isHealthy(idOf(sick)), 120_000)
    await world.pass(2_000)
    expect(await merge()).toBe('done')
  })
})

test.each(EACH)('a split, a scrub and a transfer hold up no client if a follower has %s', async (sickness) => {
  await start()
  await fallSick(sickness)
  void gateway.node!.operations.scrubber.compare(rightId).catch(() => {})
  await world.pass(2_000)
  expect(await outcomeOf({ kind: 'split', rangeId: rightId, key: `${PREFIX}x` })).toBe('done')
  await world.pass(2_000)
  const other = world.cluster.machines.find((machine) => machine !== sick && machine !== world.leaderOf('z'))!
  const rangeId = world.rangeOf('z')
  expect(await outcomeOf({ kind: 'transfer-leader', rangeId, nodeId: idOf(other) })).toBe('done')
  void gateway.node!.operations.replicaChanger.transfer(rangeId, idOf(sick), 5_000).catch(() => {})
  await world.pass(7_000)
  expect(slowestMs).toBeLessThan(250)
})

/** A follower with a stalled state database still acknowledges writes. */
const BAD_VOTERS = EACH.filter((sickness) => sickness !== 'a stalled state database')

test.each(BAD_VOTERS)('the healthy follower is not removed if the other has %s', async (sickness) => {
  await start()
  await fallSick(sickness)
  const healthy = world.cluster.machines.find((machine) => machine !== sick && machine !== world.leaderOf('z'))!
  expect(await outcomeOf({ kind: 'change-replicas', rangeId: rightId, remove: idOf(healthy) })).not.toBe('done')
  await world.pass(3_000)
  expect(slowestMs).toBeLessThan(250)
})

test('the healthy follower does not move to a slow disk if the other has a full one', async () => {
  await start({ late: 1 })
  const fourth = world.cluster.machines[3]!
  await world.operate({ kind: 'undrain', nodeId: idOf(sick) })
  fourth.start()
  await world.until(() => world.cluster.isReady())
  await world.pass(3_000)
  // A disk shows that it is slow only once it has writes.
  await world.operate({ kind: 'change-replicas', rangeId: LEFT_ID, add: idOf(fourth) })
  fourth.syncExtraMs = 400
  every(world.cluster.clock, 100, () => {
    put(gateway.node!, `${PREFIX}a`, 'v', world.deadlineMs, {}).catch(() => {})
  })
  await fallSick('a full disk')
  expect(gateway.replicas[0]!.shared.storeMonitor.isHealthy(idOf(fourth))).toBe(false)
  const healthy = world.cluster.machines.find((machine) => machine !== sick && machine !== world.leaderOf('z'))!
  const request = { kind: 'change-replicas', rangeId: rightId, add: idOf(fourth) } as const
  expect(await outcomeOf({ ...request, remove: idOf(healthy) })).toContain('healthy majority')
  expect(await outcomeOf(request)).toContain('healthy majority')
  await world.pass(3_000)
  expect(slowestMs).toBeLessThan(250)
})

test('a node whose flush is stuck gives up a leadership, and takes none afterwards', async () => {
  await startIdle()
  await world.operate({ kind: 'undrain', nodeId: idOf(sick) })
  sick.engine.stallWrites()
  Object.defineProperty(sick.replicas[0]!.shared.stateStore.flusher, 'isFull', { get: () => true })
  const transfer = () => outcomeOf({ kind: 'transfer-leader', rangeId: rightId, nodeId: idOf(sick) })
  expect(await transfer()).toBe('done')
  await world.put('z', 'v', {}, gateway.node!)
  expect(await transfer()).not.toBe('done')
  expect(idOf(world.leaderOf('z'))).not.toBe(idOf(sick))
})
