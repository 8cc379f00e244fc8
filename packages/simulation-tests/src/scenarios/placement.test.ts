import { beforeEach, expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

let cluster: SimulatedCluster

const until = async (condition: () => boolean, ms: number) =>
  expect(await cluster.clock.runUntil(condition, ms)).toBe(true)
const settle = <T>(promise: Promise<T>) => cluster.settle(promise, 20_000)
const placement = () => cluster.nodes()[0]!.placement
const operators = () => settle(placement().operators())
const ranges = async () => (await settle(cluster.nodes()[0]!.ranges({}))).ranges

beforeEach(async () => {
  cluster = new SimulatedCluster({ seed: 11, runTurns: eventLoopTurns, nodes: 3, late: 1, ranges: 8 })
  cluster.startAll()
  await until(() => cluster.isReady(), 30_000)
  cluster.machines[3]!.start()
  await until(() => cluster.machines[3]!.node?.isReady() === true, 30_000)
  await cluster.clock.run(40_000)
})

test('a balanced cluster makes no move in five minutes', async () => {
  const before = await operators()
  expect(before.length).toBeGreaterThan(0)
  expect(before.filter(({ state }) => state !== 'done')).toEqual([])
  await cluster.clock.run(300_000)
  expect(await operators()).toBe(before)
  // The list is kept only while it is current.
  const { operatorId } = await settle(placement().startOperator({ kind: 'drain', nodeId: 2 }))
  expect((await operators())[0]).toMatchObject({ operatorId, state: 'running' })
  await settle(placement().awaitOperator(operatorId, 15_000))
  expect(await operators()).toContainEqual(expect.objectContaining({ operatorId, state: 'done' }))
  expect(cluster.failures).toEqual([])
})

test('the replicas of a dead node are replaced, and destroyed when it returns', async () => {
  await settle(placement().setSettings({ deadNodeAfterMs: 60_000 }))
  const dead = cluster.machines[3]!
  const { nodeId } = dead.node!.identity
  const had = (await ranges()).filter(({ replicas }) => replicas.some((one) => one.nodeId === nodeId))
  expect(had.length).toBeGreaterThan(3)
  dead.crash('killed')
  await cluster.clock.run(50_000)
  // The node does not count as dead yet.
  const isPresent = async () => (await ranges()).some(({ replicas }) => replicas.some((one) => one.nodeId === nodeId))
  expect(await isPresent()).toBe(true)
  await cluster.clock.run(60_000)
  expect(await isPresent()).toBe(false)
  expect((await ranges()).every(({ replicas }) => replicas.length === 3)).toBe(true)

  dead.start()
  await until(() => dead.node?.isReady() === true, 30_000)
  await cluster.clock.run(90_000)
  const now = await ranges()
  const placed = now.filter(({ replicas }) => replicas.some((one) => one.nodeId === nodeId))
  expect(placed.length).toBeGreaterThan(3)
  const here = dead.replicas.map(({ descriptor, replicaId }) => [descriptor.rangeId, replicaId])
  const listed = placed.map(({ rangeId, replicas }) => [
    rangeId,
    replicas.find((one) => one.nodeId === nodeId)!.replicaId,
  ])
  expect(here.sort()).toEqual(listed.sort())
  const before = await operators()
  await cluster.clock.run(60_000)
  expect(await operators()).toEqual(before)
  expect(cluster.failures).toEqual([])
})

test('a blocked decommission names the missing node, and resumes when it returns', async () => {
  const [going, other] = cluster.machines.slice(1, 3)
  const { nodeId } = going!.node!.identity
  const { operatorId } = await settle(placement().startOperator({ kind: 'decommission', nodeId }))
  const missing = other!.node!.identity.nodeId
  other!.crash('killed')
  await cluster.clock.run(30_000)
  const { state, step } = (await operators()).find((one) => one.operatorId === operatorId)!
  expect([state, step]).toEqual(['running', expect.stringContaining(`bring back node ${missing}, add a node`)])
  other!.start()
  const { state: end } = await cluster.settle(placement().awaitOperator(operatorId, 120_000), 121_000)
  expect(end).toBe('done')
  expect(cluster.failures).toEqual([])
})
