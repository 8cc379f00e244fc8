import { SYSTEM_RANGE_ID, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import type { SimulatedNode } from '@cordillera/simulator'
import { describe, expect, it } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'

const DAY_MS = 86_400_000

/** How far the version of a new write is from the true time, in whole days. */
async function daysAhead(world: WatchFixture): Promise<number> {
  const aheadMs = (await world.put('k', 'v')) / TIMESTAMPS_PER_MS - world.cluster.clock.wallMs()
  return Math.abs(Math.round(aheadMs / DAY_MS))
}

function runsOracle({ node, replicas }: SimulatedNode): boolean {
  return (
    !!node && replicas.some(({ descriptor, isReadyLeader }) => descriptor.rangeId === SYSTEM_RANGE_ID && isReadyLeader)
  )
}

it("a jump of the oracle's clock alone does not move the cluster's time", async () => {
  const world = await WatchFixture.start()
  world.cluster.machines.find(runsOracle)!.clock.jump(365 * DAY_MS)
  expect(await daysAhead(world)).toBe(0)
  await world.pass(30_000)
  expect(await daysAhead(world)).toBe(0)
  expect(world.cluster.failures).toEqual([])
})

it("a node that starts with a wrong clock and wins the election does not move the cluster's time", async () => {
  const world = await WatchFixture.start()
  const { machines } = world.cluster
  let wins = 0
  for (let round = 0; round < 9; round++) {
    const wrong = machines[round % 3]!
    for (const machine of machines) machine.crash('killed')
    await world.until(() => machines.every(({ status }) => status.kind === 'down'))
    for (const machine of machines) {
      machine.start()
      machine.clock.jump(machine === wrong ? 365 * DAY_MS : 0)
    }
    await world.until(() => world.cluster.isReady())
    expect(await daysAhead(world)).toBe(0)
    if (runsOracle(wrong)) wins++
  }
  expect(wins).toBeGreaterThan(0)
})

it('time follows two machines that agree, and doctor says when it has stayed ahead', async () => {
  const world = await WatchFixture.start()
  const { machines } = world.cluster
  const right = machines.find((machine) => !runsOracle(machine))
  for (const machine of machines) if (machine !== right) machine.clock.jump(10 * DAY_MS)
  await world.pass(6_000)
  expect(await daysAhead(world)).toBe(10)
  for (const { clock } of machines) clock.jump(0)
  await world.pass(6_000)
  const { findings } = await world.settle(world.node.doctor())
  expect(findings.map(({ title }) => title)).toContain("The cluster's time is 240 h ahead of its clocks")
})

it('peers whose clocks are far behind do not hold time back', async () => {
  const world = await WatchFixture.start()
  for (const machine of world.cluster.machines) if (!runsOracle(machine)) machine.clock.jump(-DAY_MS)
  await world.pass(6_000)
  world.cluster.machines.find(runsOracle)!.clock.jump(DAY_MS)
  expect(await daysAhead(world)).toBe(1)
})

/** The oracle's time must be right, or the next oracle would leap, and end new TTLs early. */
async function expectRightTime(world: WatchFixture): Promise<void> {
  const { clock, failures } = world.cluster
  const beforeMs = clock.wallMs()
  const versionMs = (await world.put('k', 'v')) / TIMESTAMPS_PER_MS
  expect(versionMs - beforeMs).toBeGreaterThan(-1_000)
  expect(versionMs - clock.wallMs()).toBeLessThan(3_100)
  expect(failures).toEqual([])
}

async function moveOracle(world: WatchFixture, to: SimulatedNode): Promise<void> {
  if (runsOracle(to)) return
  const { operations, identity } = to.node!
  await world.settle(operations.replicaChanger.transfer(SYSTEM_RANGE_ID, identity.nodeId, 10_000))
  await world.until(() => runsOracle(to))
}

async function kill(world: WatchFixture, machines: readonly SimulatedNode[]): Promise<void> {
  for (const machine of machines) machine.crash('killed')
  await world.until(() => machines.every(({ status }) => status.kind === 'down'))
}

/** Returns the machine that runs the oracle, and then the others. */
function byRole({ cluster }: WatchFixture) {
  const others = cluster.machines.filter((machine) => !runsOracle(machine))
  return [cluster.machines.find(runsOracle)!, ...others] as [SimulatedNode, SimulatedNode, ...SimulatedNode[]]
}

/** Every node has a replica of range 1, so that any of them can run the oracle. */
async function startVoters(nodes: number): Promise<WatchFixture> {
  const world = await WatchFixture.start({ nodes, ranges: 1 })
  for (const { node, replicas } of world.cluster.machines) {
    if (replicas.some(({ descriptor }) => descriptor.rangeId === SYSTEM_RANGE_ID)) continue
    await world.settle(world.node.operations.replicaChanger.add(SYSTEM_RANGE_ID, node!.identity.nodeId, 20_000))
  }
  return world
}

describe.each([2, 3, 4])('among %i nodes', (nodes) => {
  it.each([-10_000, -120_000, DAY_MS])('a new oracle ignores that its clock is off by %i ms', async (offMs) => {
    const world = await startVoters(nodes)
    const wrong = byRole(world)[1]
    wrong.clock.jump(offMs)
    await world.pass(150_000)
    await moveOracle(world, wrong)
    await expectRightTime(world)
  })

  it('an oracle whose clock steps back while it is idle keeps the time', async () => {
    const world = await startVoters(nodes)
    byRole(world)[0].clock.jump(-120_000)
    for (let i = 0; i < 3; i++) {
      await world.pass(40_000)
      await expectRightTime(world)
    }
  })

  it('a node that restarts with a slow clock keeps the time', async () => {
    const world = await startVoters(nodes)
    const slow = byRole(world)[1]
    await kill(world, [slow])
    slow.start()
    slow.clock.jump(-120_000)
    await world.until(() => world.cluster.isReady())
    await world.pass(150_000)
    await moveOracle(world, slow)
    await expectRightTime(world)
  })
})

it('the only voter of two nodes restarts with a slow clock, and learns the time from the other', async () => {
  const world = await WatchFixture.start({ nodes: 2, ranges: 1 })
  const [slow] = byRole(world)
  await world.pass(150_000)
  await kill(world, [slow])
  slow.start()
  slow.clock.jump(-120_000)
  await world.until(() => world.cluster.isReady())
  await expectRightTime(world)
})

it.each(['slow', 'right'])('a %s clock keeps the time if the third node has long been silent', async (winner) => {
  const world = await WatchFixture.start({ ranges: 1 })
  const [first, second, silent] = byRole(world)
  await kill(world, [silent!])
  ;(winner === 'slow' ? second : first).clock.jump(-120_000)
  await world.pass(150_000)
  await moveOracle(world, second)
  await expectRightTime(world)
})

it('a slow clock that wins the election after a restart of all nodes keeps the time', async () => {
  const world = await WatchFixture.start({ ranges: 1 })
  const { machines } = world.cluster
  let wins = 0
  for (let round = 0; round < 9; round++) {
    const slow = machines[round % 3]!
    await kill(world, machines)
    await world.pass(150_000)
    for (const machine of machines) {
      machine.start()
      machine.clock.jump(machine === slow ? -120_000 : 0)
    }
    await world.until(() => world.cluster.isReady())
    await expectRightTime(world)
    if (runsOracle(slow)) wins++
  }
  expect(wins).toBeGreaterThan(0)
})

it('two nodes that restart together ignore a clock that is far behind the stored time', async () => {
  const world = await WatchFixture.start({ nodes: 2, ranges: 1 })
  const { machines } = world.cluster
  for (const slow of machines) {
    await kill(world, machines)
    await world.pass(150_000)
    for (const machine of machines) {
      machine.start()
      machine.clock.jump(machine === slow ? -DAY_MS : 0)
    }
    await world.until(() => world.cluster.isReady())
    await expectRightTime(world)
  }
})
