import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

test('a leaderless range does not keep a new placement driver from repairing other ranges', async () => {
  const cluster = new SimulatedCluster({ seed: 7, runTurns: eventLoopTurns, nodes: 5, ranges: 8 })
  const { clock, machines } = cluster
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  const leader = () => machines.find(({ replicas }) => replicas.some(isSystemLeader))!
  await cluster.settle(leader().node!.placement.setSettings({ deadNodeAfterMs: 60_000 }), 10_000)
  await clock.run(10_000)
  const ranges = () =>
    new Map(machines.flatMap(({ replicas }) => replicas.map(({ descriptor }) => [descriptor.rangeId, descriptor])))
  const first = leader()
  const nodesOf = (rangeId: number) =>
    ranges()
      .get(rangeId)!
      .replicas.map(({ nodeId }) => nodeId)
  // A second node stops too, so that a range loses its majority. The system range has five voters
  // and keeps its own.
  const idOf = (machine: typeof first) => machine.node!.identity.nodeId
  const second = machines.find((machine) => {
    const lost = [idOf(first), idOf(machine)]
    const isShared = (rangeId: number) => rangeId !== 1 && lost.every((id) => nodesOf(rangeId).includes(id))
    return machine !== first && [...ranges().keys()].some(isShared)
  })!
  const lost = [idOf(first), idOf(second)]
  const isStopped = (rangeId: number) =>
    nodesOf(rangeId).filter((id) => lost.includes(id)).length * 2 > nodesOf(rangeId).length
  const [stopped, others] = [
    [...ranges().keys()].filter(isStopped),
    [...ranges().keys()].filter((id) => !isStopped(id)),
  ]
  expect([stopped.length > 0, others.length > 1]).toEqual([true, true])
  for (const machine of [first, second]) machine.crash('killed')
  const live = machines.filter((machine) => machine !== first && machine !== second)
  const newest = (rangeId: number) =>
    live
      .flatMap(({ replicas }) => replicas.filter(({ descriptor }) => descriptor.rangeId === rangeId))
      .sort((a, b) => b.descriptor.epoch.confVersion - a.descriptor.epoch.confVersion)[0]?.descriptor
  const isRepaired = (rangeId: number) => {
    const voters = newest(rangeId)?.replicas.filter(({ type }) => type === 'voter') ?? []
    return voters.length === 3 && voters.every(({ nodeId }) => !lost.includes(nodeId))
  }
  await clock.run(30_000)
  // The new driver can explain why the range is stuck.
  const explained = cluster.settle(live[0]!.node!.placement.explain(stopped[0]!), 20_000)
  expect((await explained).decisions.length).toBeGreaterThan(0)
  expect(await clock.runUntil(() => others.every(isRepaired), 120_000)).toBe(true)
  expect(cluster.failures).toEqual([])
})

test('a new placement driver is ready within five seconds if every range has a leader', async () => {
  const cluster = new SimulatedCluster({ seed: 8, runTurns: eventLoopTurns, nodes: 5, ranges: 8 })
  const { clock, machines } = cluster
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  await clock.run(10_000)
  machines.find(({ replicas }) => replicas.some(isSystemLeader))!.crash('killed')
  expect(await clock.runUntil(() => driverOf(cluster) !== undefined, 10_000)).toBe(true)
  expect(await clock.runUntil(() => hasClusterState(cluster), 5_000)).toBe(true)
})

test('a new placement driver is ready within ten seconds despite many unknown, leaderless ranges', async () => {
  const cluster = new SimulatedCluster({ seed: 9, runTurns: eventLoopTurns, nodes: 5, ranges: 10 })
  const { clock, machines } = cluster
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  const driver = machines.find(({ replicas }) => replicas.some(isSystemLeader))!
  const { placement, router } = driver.node!
  await cluster.settle(placement.setSettings({ placementEnabled: false }), 10_000)
  // Move one range to the driver's node and two others.
  const nodesOf = (rangeId: number) =>
    [...router.descriptors()].find((one) => one.rangeId === rangeId)!.replicas.map(({ nodeId }) => nodeId)
  const idOf = (machine: typeof driver) => machine.node!.identity.nodeId
  const others = machines.filter((machine) => machine !== driver).slice(0, 2)
  const places = [driver, ...others].map(idOf)
  const { rangeId, start } = [...router.descriptors()].find((one) => one.rangeId > 2)!
  const command = async (request: Parameters<typeof placement.startOperator>[0]) => {
    const { operatorId } = await cluster.settle(placement.startOperator(request), 20_000)
    const { state, error } = await cluster.settle(placement.awaitOperator(operatorId, 60_000), 61_000)
    expect([request, state, error]).toEqual([request, 'done', undefined])
  }
  for (const add of places.filter((id) => !nodesOf(rangeId).includes(id))) {
    const remove = nodesOf(rangeId).find((id) => !places.includes(id))!
    await command({ kind: 'change-replicas', rangeId, add, remove })
    const isKnown = () => nodesOf(rangeId).includes(add) && !nodesOf(rangeId).includes(remove)
    expect(await clock.runUntil(isKnown, 30_000)).toBe(true)
  }
  for (let i = 9; i > 0; i--) await command({ kind: 'split', rangeId, key: `${start}${i}` })
  await clock.run(5_000)
  for (const machine of [driver, others[0]!]) machine.crash('killed')
  expect(await clock.runUntil(() => driverOf(cluster) !== undefined, 10_000)).toBe(true)
  expect(await clock.runUntil(() => hasClusterState(cluster), 10_000)).toBe(true)
  const leaderless = machines
    .flatMap(({ node, replicas }) => (node === undefined ? [] : replicas))
    .filter(({ core }) => core.leader === 0)
  expect(leaderless.length).toBeGreaterThan(9)
  const gateway = machines.find(({ node }) => node !== undefined)!.node!
  const explaining = Promise.all(leaderless.map(({ descriptor }) => gateway.placement.explain(descriptor.rangeId)))
  const decisions = (await cluster.settle(explaining, 30_000)).flatMap((explanation) => explanation.decisions)
  expect(decisions.filter(({ verdict, code }) => verdict === 'yes' && code !== 'DONE')).toEqual([])
  expect(cluster.failures).toEqual([])
})

function driverOf({ machines }: SimulatedCluster) {
  return machines.find(({ node, replicas }) => node !== undefined && replicas.some(isSystemLeader))?.node?.driver
}

function hasClusterState(cluster: SimulatedCluster): boolean {
  try {
    return driverOf(cluster)?.active.tryClusterState() !== undefined
  } catch {
    // The driver has not begun its term.
    return false
  }
}

function isSystemLeader({ descriptor, core }: { descriptor: { rangeId: number }; core: { role: string } }): boolean {
  return descriptor.rangeId === 1 && core.role === 'leader'
}
