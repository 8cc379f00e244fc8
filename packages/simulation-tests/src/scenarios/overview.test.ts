import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { PREFIX, put } from '../workloads/requests.js'

async function ready() {
  const world = new SimulatedCluster({ seed: 1, runTurns: eventLoopTurns, ranges: 1 })
  world.startAll()
  expect(await world.clock.runUntil(() => world.isReady(), 30_000)).toBe(true)
  await world.clock.run(3_000)
  const node = world.nodes()[0]!
  const command = async (request: Parameters<typeof node.placement.startOperator>[0]): Promise<void> => {
    const { operatorId } = await world.settle(node.placement.startOperator(request), 60_000)
    expect(await world.settle(node.placement.awaitOperator(operatorId, 60_000), 70_000)).toMatchObject({
      state: 'done',
    })
  }
  return { world, node, command, overview: () => world.settle(node.health.overview(), 5_100) }
}

test('the overview follows splits and merges, and a merged range is not found', async () => {
  const { world, node, command, overview } = await ready()
  const before = await overview()
  expect(before.cluster.healthy).toBe(true)
  expect(before.ranges).toMatchObject({
    rangeId: [1, 2],
    state: ['ok', 'ok'],
    bytes: [expect.any(Number), 0],
  })
  await command({ kind: 'split', rangeId: 2, key: `${PREFIX}m` })
  const { ranges } = await overview()
  expect(ranges.bounds[2]).toEqual({ start: `${PREFIX}m`, end: null })
  const find = async () => (await world.settle(node.ranges({ rangeId: ranges.rangeId[2]! }), 5_000)).ranges
  expect((await find()).map(({ start }) => start)).toEqual(['m'])
  await command({ kind: 'merge', rangeId: 2 })
  await world.clock.run(1_000)
  expect(await find()).toEqual([])
  expect((await overview()).ranges.rangeId).toEqual([1, 2])
})

test('without a majority, the overview names the dead nodes and the next step', async () => {
  const { world, node, overview } = await ready()
  await overview()
  const [second, third] = world.machines.filter((machine) => machine.node !== node)
  second!.crash('power-lost')
  await world.clock.run(10_000)
  expect((await overview()).ranges.state).toEqual(['degraded', 'degraded'])
  third!.crash('power-lost')
  await world.clock.run(10_000)
  const { nodes, ranges, cluster } = await overview()
  expect(ranges.state).toEqual(['no-majority', 'no-majority'])
  expect(ranges.replicaLags[0]!.filter((lag) => lag === null)).toHaveLength(2)
  const dead = { state: 'down', isSilent: true, silentSince: expect.any(String), disk: null }
  expect(nodes.filter(({ nodeId }) => nodeId !== node.identity.nodeId)).toMatchObject([dead, dead])
  expect(cluster.findings[0]).toMatchObject({ code: 'SYSTEM_RANGE_DOWN', next: expect.stringContaining('start node') })
  expect((await world.settle(node.health.heat(), 3_000)).silent).toHaveLength(2)
})

test('a survivor whose ranges have lost their leaders has an unknown size, which a list measures', async () => {
  const { world, node, command, overview } = await ready()
  const others = world.machines.filter((machine) => machine.node !== node)
  const ownOf = <Node extends { nodeId: number }>(nodes: readonly Node[]) =>
    nodes.find(({ nodeId }) => nodeId === node.identity.nodeId)!
  await world.settle(node.placement.setSettings({ placementEnabled: false }), 5_000)
  await world.settle(put(node, `${PREFIX}a`, 'v'.repeat(1_000), world.clock.now() + 5_000, {}), 5_000)
  await command({ kind: 'transfer-leader', rangeId: 2, nodeId: others[0]!.node!.identity.nodeId })
  await world.clock.run(3_000)
  expect(ownOf((await overview()).nodes)).toMatchObject({ bytes: expect.any(Number), isSizePartial: false })
  for (const machine of others) machine.crash('power-lost')
  await world.clock.run(10_000)
  expect((await overview()).nodes.map(({ bytes }) => bytes)).toEqual([null, null, null])
  expect(ownOf(await world.settle(node.health.nodes(), 10_000)).bytes).toBeGreaterThanOrEqual(1_000)
})

test('the heat of a range stays with its keys after a split', async () => {
  const { world, node, command } = await ready()
  const write = async (key: string): Promise<void> => {
    for (let i = 0; i < 60; i++) {
      await world.settle(put(node, PREFIX + key, 'v', world.clock.now() + 5_000, {}), 5_000)
      await world.clock.run(400)
    }
  }
  await write('z')
  await command({ kind: 'split', rangeId: 2, key: `${PREFIX}m` })
  await write('z')
  const { rows, writesPerSec } = await world.settle(node.health.heat(), 3_000)
  const row = rows.indexOf(`${PREFIX}m`)
  const isHot = (column: readonly number[] | null | undefined) => [column![row - 1]! > 1, column![row]! > 1]
  expect(writesPerSec.map(isHot)).toContainEqual([true, true])
  expect(isHot(writesPerSec.at(-1))).toEqual([false, true])
  for (const column of writesPerSec) expect(column![row - 1]! + column![row]!).toBeLessThan(3)
})

test('the heat names a node that has lost its samples in a restart', async () => {
  const { world, node } = await ready()
  const machine = world.machines.find((one) => one.node !== node)!
  const { nodeId } = machine.node!.identity
  await world.clock.run(10_000)
  machine.crash('power-lost')
  await world.clock.run(1_000)
  machine.start()
  await world.clock.run(10_000)
  expect(await world.settle(node.health.heat(), 3_000)).toMatchObject({ silent: [], restarted: [nodeId] })
})

test('sizes include the writes that no flush has stored yet', async () => {
  const { world, node, overview } = await ready()
  await world.settle(put(node, `${PREFIX}a`, 'v'.repeat(1_000), world.clock.now() + 5_000, {}), 5_000)
  await world.clock.run(2_000)
  const [listed] = (await world.settle(node.ranges({ rangeId: 2 }), 5_000)).ranges
  for (const bytes of [listed!.bytes, (await overview()).ranges.bytes[1]]) expect(bytes).toBeCloseTo(1_000, -2)
})
