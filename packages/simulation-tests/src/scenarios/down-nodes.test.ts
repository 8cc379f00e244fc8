import type { ConfirmedRange, OperatorRequest } from '@cordillera/api'
import type { NodeId } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { SimulatedNode } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

class DownNodesFixture extends SimulatedCluster {
  /** `late` more nodes wait for {@link join}. */
  static async ready(nodes: number, late = 0, settings: object = {}): Promise<DownNodesFixture> {
    const world = new DownNodesFixture({ seed: nodes, runTurns: eventLoopTurns, nodes, late, ranges: 8 })
    world.startAll()
    expect(await world.clock.runUntil(() => world.isReady(), 60_000)).toBe(true)
    await world.callNode(({ placement }) => placement.setSettings({ rangeMergeBytes: 0, ...settings }))
    await world.clock.run(15_000)
    return world
  }

  get driver(): SimulatedNode {
    return this.machines.find(({ node }) => node?.driver.current !== undefined)!
  }

  /** The running voters of the system range, apart from its leader. */
  get deputies(): SimulatedNode[] {
    const isVoter = ({ replicas }: SimulatedNode) => replicas.some((one) => one.descriptor.rangeId === SYSTEM_RANGE_ID)
    return this.machines.filter((machine) => machine.node !== undefined && machine !== this.driver && isVoter(machine))
  }

  callNode<T>(call: (node: CordilleraNode) => Promise<T>): Promise<T> {
    return this.settle(call(this.nodes()[0]!), 120_000)
  }

  async command(request: OperatorRequest): Promise<string> {
    const { operatorId } = await this.callNode(({ placement }) => placement.startOperator(request))
    return (await this.callNode(({ placement }) => placement.awaitOperator(operatorId, 30_000))).state
  }

  async moveDriverTo(machine: SimulatedNode): Promise<void> {
    const request = { kind: 'transfer-leader', rangeId: SYSTEM_RANGE_ID, nodeId: idOf(machine) } as const
    expect(await this.command(request)).toBe('done')
    expect(this.driver).toBe(machine)
  }

  async join(machine: SimulatedNode): Promise<void> {
    machine.start()
    expect(await this.clock.runUntil(() => machine.node?.isReady() === true, 30_000)).toBe(true)
    await this.clock.run(3_000)
  }

  kill(machine: SimulatedNode): NodeId {
    const nodeId = idOf(machine)
    machine.crash('killed')
    return nodeId
  }

  isolate({ address }: SimulatedNode): void {
    for (const other of this.machines) {
      this.network.block(address, other.address)
      this.network.block(other.address, address)
    }
  }

  async replicasOn(nodeId: NodeId): Promise<number> {
    const { ranges } = await this.callNode(({ health }) => health.ranges({ node: nodeId }))
    return ranges.length
  }

  status() {
    return this.callNode(({ health }) => health.rebalances.status())
  }

  expectSound(): void {
    expect([...this.checker.violations, ...this.failures]).toEqual([])
  }
}

const idOf = ({ node }: SimulatedNode): NodeId => node!.identity.nodeId

test('a new driver counts from the same moment as the list of nodes, even after its own restart', async () => {
  const world = await DownNodesFixture.ready(5, 0, { deadNodeAfterMs: 60_000 })
  const [lost, next] = world.deputies as [SimulatedNode, SimulatedNode]
  const dead = world.kill(lost)
  await world.clock.run(30_000)
  world.kill(next)
  await world.join(next)
  await world.clock.run(7_000)
  await world.moveDriverTo(next)

  await world.status()
  const { nowMs, nodes } = next.node!.driver.active.clusterState()
  const downForMs = nowMs - nodes.find(({ nodeId }) => nodeId === dead)!.liveness.sinceMs
  expect(downForMs).toBeGreaterThan(38_000)
  const listed = (await world.settle(next.node!.health.nodes(), 10_000)).find(({ nodeId }) => nodeId === dead)!
  expect(Math.abs(next.clock.wallMs() - Date.parse(listed.silentSince!) - downForMs)).toBeLessThan(3_000)
  expect(await world.replicasOn(dead)).toBeGreaterThan(0)

  await world.clock.run(40_000)
  expect(await world.replicasOn(dead)).toBe(0)
  await world.moveDriverTo(world.deputies[0]!)
  const { blockers, nodes: figures } = await world.status()
  expect(blockers).toEqual([])
  expect(figures.find(({ nodeId }) => nodeId === dead)!.target.replicas).toBe(0)
  world.expectSound()
})

test('a driver that was cut off does not take its own silence for that of another node', async () => {
  const world = await DownNodesFixture.ready(5, 0, { deadNodeAfterMs: 25_000, placementEnabled: false })
  const [cutOff, other] = world.deputies as [SimulatedNode, SimulatedNode]
  world.isolate(cutOff)
  await world.clock.run(40_000)
  const stopped = world.kill(other)
  world.network.heal()
  await world.clock.run(8_000)
  await world.moveDriverTo(cutOff)
  expect((await world.status()).blockers).toContainEqual({
    code: 'node-down',
    detail: expect.stringContaining(`node ${stopped}`),
  })
  world.expectSound()
})

test('after an outage of the whole cluster, a late node gets the full time to return', async () => {
  const world = await DownNodesFixture.ready(5, 0, { deadNodeAfterMs: 40_000 })
  const late = idOf(world.machines[0]!)
  const before = await world.replicasOn(late)
  for (const machine of world.machines) world.isolate(machine)
  await world.clock.run(60_000)
  world.kill(world.machines[0]!)
  world.network.heal()
  await world.clock.run(30_000)
  expect(await world.replicasOn(late)).toBe(before)
  await world.clock.run(40_000)
  expect(await world.replicasOn(late)).toBe(0)
  world.expectSound()
})

test.for([
  ['keeps', 1],
  ['loses', 2],
] as const)('nothing is planned onto nodes that a recovery gave up, if range 1 %s its majority', async ([, voters]) => {
  const world = await DownNodesFixture.ready(4, 2)
  const { deputies, driver } = world
  const outsider = world.machines.slice(0, 4).find((machine) => machine !== driver && !deputies.includes(machine))!
  const lost = [...deputies.slice(0, voters), outsider].slice(0, 2).map((machine) => world.kill(machine))
  await world.clock.run(10_000)
  const { findings } = await world.callNode((node) => node.doctor())
  const stopped = findings.filter(({ code }) => code === 'SYSTEM_RANGE_DOWN' || code === 'RANGE_NO_MAJORITY')
  const { ranges } = await world.callNode(({ placement }) =>
    placement.assessRanges(stopped.flatMap((one) => one.ranges)),
  )
  const outcomes = await world.callNode(({ placement }) => placement.recoverRanges(ranges as readonly ConfirmedRange[]))
  expect(new Set(outcomes.map(({ state }) => state))).toEqual(new Set(['done']))

  async function expectNothingPlanned(): Promise<void> {
    const { nodes, blockers } = await world.status()
    for (const { nodeId, now, target } of nodes) {
      if (lost.includes(nodeId)) expect(target.replicas).toBeLessThanOrEqual(now.replicas)
    }
    expect(blockers.map(({ code }) => code)).not.toContain('node-down')
  }
  await expectNothingPlanned()
  for (const machine of world.machines.slice(4)) await world.join(machine)
  expect(await world.command({ kind: 'decommission', nodeId: lost[0]! })).toBe('done')
  await world.clock.run(10_000)
  await world.moveDriverTo(world.deputies[0]!)
  await expectNothingPlanned()
  expect(await world.replicasOn(lost[1]!)).toBe(0)
  world.expectSound()
})

test('the decommission of a lost node does not wait for another node that is down', async () => {
  const world = await DownNodesFixture.ready(6)
  const { deputies, driver } = world
  const outsider = world.machines.find((machine) => machine !== driver && !deputies.includes(machine))!
  const rangesOf = ({ replicas }: SimulatedNode) => replicas.map(({ descriptor }) => descriptor.rangeId)
  // No range may lose its majority.
  const [voter] = deputies as [SimulatedNode]
  await world.callNode(({ placement }) => placement.setSettings({ rebalancePausedUntilMs: 8e15 }))
  for (const rangeId of rangesOf(voter).filter((id) => rangesOf(outsider).includes(id))) {
    const add = idOf(world.machines.find((machine) => !rangesOf(machine).includes(rangeId))!)
    expect(await world.command({ kind: 'change-replicas', rangeId, add, remove: idOf(voter) })).toBe('done')
  }
  expect(rangesOf(outsider)).not.toEqual([])
  const [nodeId] = [voter, outsider].map((machine) => world.kill(machine))
  await world.clock.run(10_000)
  expect(await world.command({ kind: 'decommission', nodeId: nodeId! })).toBe('done')

  await world.join(outsider)
  await world.clock.run(15_000)
  expect(world.deputies.length).toBe(4)
  world.expectSound()
})

test('an empty node that is down keeps neither replicas from moving nor the cluster from being balanced', async () => {
  const world = await DownNodesFixture.ready(3, 2, { placementEnabled: false })
  const [empty, added] = world.machines.slice(3) as [SimulatedNode, SimulatedNode]
  for (const machine of [empty, added]) await world.join(machine)
  world.kill(empty)
  await world.clock.run(3_000)
  await world.callNode(({ placement }) => placement.setSettings({ placementEnabled: true }))
  await world.clock.run(40_000)
  expect(await world.replicasOn(idOf(added))).toBeGreaterThan(3)
  expect(await world.status()).toMatchObject({ balanced: true, blockers: [] })
  world.expectSound()
})
