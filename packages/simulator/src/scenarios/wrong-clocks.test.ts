import { SYSTEM_RANGE_ID, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import type { SimulatedNode } from '../environment/simulated-node.js'
import { WatchWorld } from '../testing/watch-world.js'

const DAY_MS = 86_400_000

/** How far the version of a new write is from the true time, in whole days. */
async function daysAhead(world: WatchWorld): Promise<number> {
  const aheadMs = (await world.put('k', 'v')) / TIMESTAMPS_PER_MS - world.cluster.clock.wallMs()
  return Math.abs(Math.round(aheadMs / DAY_MS))
}

function runsOracle({ node, replicas }: SimulatedNode): boolean {
  return !!node && replicas.some(({ descriptor, isUsable }) => descriptor.rangeId === SYSTEM_RANGE_ID && isUsable)
}

it("a jump of the oracle's clock alone does not move the cluster's time", async () => {
  const world = await WatchWorld.start()
  world.cluster.machines.find(runsOracle)!.clock.jump(365 * DAY_MS)
  expect(await daysAhead(world)).toBe(0)
  await world.pass(30_000)
  expect(await daysAhead(world)).toBe(0)
  expect(world.cluster.failures).toEqual([])
})

it("a node that starts with a wrong clock and wins the election does not move the cluster's time", async () => {
  const world = await WatchWorld.start()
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
  const world = await WatchWorld.start()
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
  const world = await WatchWorld.start()
  for (const machine of world.cluster.machines) if (!runsOracle(machine)) machine.clock.jump(-DAY_MS)
  await world.pass(6_000)
  world.cluster.machines.find(runsOracle)!.clock.jump(DAY_MS)
  expect(await daysAhead(world)).toBe(1)
})
