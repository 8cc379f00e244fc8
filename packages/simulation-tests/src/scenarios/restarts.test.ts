import type { SimulatedNode } from '@cordillera/simulator'
import { afterEach, expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

let cluster: SimulatedCluster
afterEach(() => expect(cluster.failures).toEqual([]))

const settle = <T>(promise: Promise<T>) => cluster.settle(promise, 30_000)
const until = async (condition: () => boolean) => expect(await cluster.clock.runUntil(condition, 30_000)).toBe(true)
const obstacle = ({ node }: SimulatedNode) => settle(node!.placement.stopObstacle())
const permit = ({ node }: SimulatedNode) => node!.placement.takeStopPermit()
const leads = ({ replicas }: SimulatedNode) => replicas.filter(({ core }) => core.role === 'leader')

/** The leader of the system range comes first. */
async function start(nodes: number, ranges: number) {
  cluster = new SimulatedCluster({ seed: 7, runTurns: eventLoopTurns, nodes, ranges })
  cluster.startAll()
  await until(() => cluster.isReady())
  await cluster.clock.run(10_000)
  const rank = (machine: SimulatedNode) => Number(leads(machine).some(({ descriptor }) => descriptor.rangeId === 1))
  return [...cluster.machines].sort((a, b) => rank(b) - rank(a)) as [SimulatedNode, SimulatedNode, SimulatedNode]
}

async function expectReadyFor(durationMs: number, machines: readonly SimulatedNode[]): Promise<void> {
  const reasons = () => machines.flatMap(({ node }) => node!.whyUnready() ?? [])
  await cluster.clock.runUntil(() => reasons().length > 0, durationMs)
  expect(reasons()).toEqual([])
}

test.each(['after', 'during'])('a restart %s a drain ends the drain', async (when) => {
  for (const machine of await start(3, 5)) {
    const { placement, identity } = machine.node!
    const { operatorId } = await settle(placement.startOperator({ kind: 'drain', nodeId: identity.nodeId }))
    if (when === 'after') {
      expect(await settle(placement.awaitOperator(operatorId, 20_000))).toMatchObject({ state: 'done' })
      await cluster.clock.run(6_000)
      expect(machine.node!.whyUnready()).toContain('drained')
    }
    machine.crash('killed')
    machine.start()
    await until(() => cluster.isReady())
    await expectReadyFor(15_000, [machine])
    expect(leads(machine).length).toBeGreaterThan(0)
    expect(await settle(machine.node!.placement.awaitOperator(operatorId, 0))).toMatchObject({ state: 'done' })
  }
})

test('the other nodes stay ready throughout a rolling restart', async () => {
  for (const machine of await start(5, 8)) {
    const others = cluster.machines.filter((other) => other !== machine)
    expect(await obstacle(machine)).toBeUndefined()
    machine.close()
    await expectReadyFor(5_000, others)
    machine.start()
    await expectReadyFor(10_000, others)
  }
})

test('nodes become unready if clean stops take the majority away', async () => {
  const [a, b, c] = await start(3, 2)
  a.close()
  b.close()
  await until(() => c.node!.whyUnready() !== undefined)
  expect(await obstacle(c)).toContain('cannot tell')
})

test('a node may not stop while another is frozen or about to stop', async () => {
  const [a, b, c] = await start(3, 2)
  c.node!.prepareToStop()
  expect(await obstacle(b)).toMatch(/node \d is stopping/)
  expect(await obstacle(c)).toBeUndefined()
  c.pause()
  expect(await obstacle(a)).toMatch(/node \d is down/)
})

test('of five nodes that ask together, at most one may stop', async () => {
  await start(5, 4)
  const answers = await settle(Promise.all(cluster.machines.map(permit)))
  const permitted = new Set(cluster.machines.filter((_, i) => answers[i] === undefined))
  for (const machine of cluster.machines) if ((await settle(permit(machine))) === undefined) permitted.add(machine)
  expect(permitted.size).toBe(1)
})

test('a stop permit outlives the driver, and ends with a restart or after a minute', async () => {
  const [a, b, c] = await start(3, 2)
  expect(await settle(permit(b))).toBeUndefined()
  a.crash('killed')
  expect(await settle(permit(b))).toBeDefined()
  a.start()
  await cluster.clock.run(15_000)
  expect(await settle(permit(c))).toContain('is stopping first')
  expect(await obstacle(c)).toContain('is stopping first')

  b.close()
  await until(() => b.status.kind === 'down')
  expect(await settle(permit(c))).toBeDefined()
  b.start()
  await cluster.clock.run(10_000)
  expect(await settle(permit(c))).toBeUndefined()

  await cluster.clock.run(55_000)
  expect(await settle(permit(a))).toContain('is stopping first')
  await cluster.clock.run(5_000)
  expect(await settle(permit(a))).toBeUndefined()
})

test('if the first of two leaving nodes stays away, the second may stop after the repair', async () => {
  const [a, b, c] = await start(5, 8)
  await settle(a.node!.placement.setSettings({ deadNodeAfterMs: 30_000 }))
  expect(await settle(permit(b))).toBeUndefined()
  b.close()
  await cluster.clock.run(10_000)
  expect(await settle(permit(c))).toMatch(/node \d is down/)
  await cluster.clock.run(60_000)
  expect(await settle(permit(c))).toBeUndefined()
  c.close()
  await cluster.clock.run(10_000)
  expect(a.node!.whyUnready(true)).toBeUndefined()
})

test('a node may not stop until a restarted one has caught up', async () => {
  const [a, , c] = await start(3, 1)
  c.crash('killed')
  for (let i = 0; i < 1_100; i++) {
    const put = new Promise((done) =>
      a.node!.router.put('default\x00k', Uint8Array.of(1), a.clock.now() + 20_000, done),
    )
    expect(await settle(put)).toBeUndefined()
  }
  await cluster.clock.run(20_000)
  const lastIndex = ({ replicas }: SimulatedNode) => Math.max(...replicas.map(({ core }) => core.lastIndex))
  c.start()
  const deadlineMs = cluster.clock.now() + 10_000
  while ((await obstacle(a)) !== undefined) {
    expect(cluster.clock.now()).toBeLessThan(deadlineMs)
    await cluster.clock.run(50)
  }
  expect(lastIndex(c)).toBeGreaterThan(1_100)
})

test('a node may not stop while it relays all traffic between the other two', async () => {
  const [a, b, c] = await start(3, 1)
  cluster.network.block(a.address, b.address)
  cluster.network.block(b.address, a.address)
  await cluster.clock.run(15_000)
  expect(await obstacle(c)).toContain('reach each other only through')
  expect(await obstacle(b)).toBeUndefined()
  cluster.network.heal()
  await cluster.clock.run(30_000)
  expect(await obstacle(c)).toBeUndefined()
})

test('a node without peers that was killed leads again without waiting for an election timeout', async () => {
  cluster = new SimulatedCluster({ seed: 5, runTurns: eventLoopTurns, nodes: 1, ranges: 1 })
  const machine = cluster.machines[0]!
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  await cluster.clock.run(1_500)
  machine.crash('killed')
  expect(await cluster.clock.runUntil(() => machine.status.kind === 'down', 10_000)).toBe(true)
  machine.start()
  expect(await cluster.clock.runUntil(() => machine.replicas.length > 0, 10_000)).toBe(true)
  expect(await cluster.clock.runUntil(() => machine.replicas.every(({ isReadyLeader }) => isReadyLeader), 500)).toBe(
    true,
  )
})
