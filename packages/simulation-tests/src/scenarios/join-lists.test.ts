import { bootstrapConfigFromList } from '@cordillera/node'
import type { SimulatedNode } from '@cordillera/simulator'
import { afterEach, expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

let cluster: SimulatedCluster
let events: string[]
afterEach(() => expect(cluster.failures).toEqual([]))

function create(seed: number, nodes: number): readonly SimulatedNode[] {
  events = []
  cluster = new SimulatedCluster({ seed, nodes, runTurns: eventLoopTurns, onEvent: (text) => events.push(text) })
  return cluster.machines
}

function start(machines: readonly SimulatedNode[], list: readonly { readonly address: string }[]): void {
  const addresses = list.map(({ address }) => address)
  for (const machine of machines) machine.start(bootstrapConfigFromList(addresses, machine.address, 1))
}

async function untilReady(machines: readonly SimulatedNode[]): Promise<void> {
  expect(await cluster.clock.runUntil(() => machines.every(({ node }) => node?.isReady()), 60_000)).toBe(true)
}

/** The number of clusters in which any node has ever started. */
const clusterCount = () =>
  new Set(events.flatMap((text) => /node-started.*"clusterId":"(\w+)/.exec(text)?.[1] ?? [])).size
const seeds = Array.from({ length: 8 }, (_, i) => i + 1)

test.each(seeds)('seed %i: a random list bootstraps one cluster, through crashes and lost disks', async (seed) => {
  const machines = create(seed, 5)
  const random = cluster.fork()
  const pool = [...machines]
  const list = Array.from({ length: 2 + random.below(4) }, () => pool.splice(random.below(pool.length), 1)[0]!)
  for (let step = 0; step < 12; step++) {
    const machine = machines[random.below(5)]!
    if (random.below(3) === 0) machine.crash('power-lost')
    start([machine], list)
    await cluster.clock.run(random.below(1_500))
  }
  start(machines, list)
  await untilReady(machines)

  // One listed node keeps its disk, and it returns last.
  for (const machine of machines) machine.crash('power-lost')
  const [survivor, ...lost] = list
  for (const machine of lost) machine.wipe()
  start(lost, list)
  await cluster.clock.run(20_000)
  expect(cluster.nodes()).toEqual([])
  start([survivor!, ...pool], list)
  await cluster.clock.run(10_000)
  expect(clusterCount()).toBe(1)
})

test.each(seeds)('seed %i: lists that differ but share a node found at most one cluster', async (seed) => {
  const machines = create(seed, 4)
  const random = cluster.fork()
  const shared = machines[random.below(4)]!
  for (const machine of machines) {
    start(
      [machine],
      machines.filter((other) => other === shared || machine === shared || random.below(2) === 0),
    )
    await cluster.clock.run(random.below(3_000))
  }
  await cluster.clock.run(15_000)
  expect(clusterCount()).toBeLessThan(2)

  for (const machine of machines) machine.crash('killed')
  start(machines, machines)
  await untilReady(machines)
  expect(clusterCount()).toBe(1)
})

test.each([0, 2])('machine %i loses its disk, and joins again as a new node', async (at) => {
  const machines = create(1, 3)
  start(machines, machines)
  await untilReady(machines)
  machines[at]!.wipe()
  start(machines, machines)
  await untilReady(machines)
  expect([machines[at]!.node!.identity.nodeId, clusterCount()]).toEqual([4, 1])
  await cluster.clock.run(5_000)
  const { findings } = await cluster.settle(machines[1]!.node!.doctor(), 5_000)
  expect(findings[0]!.next).toMatch(/^if node 4 replaces it: cordillera node decommission/)
})

test('listed nodes that are all empty join a cluster that lives elsewhere', async () => {
  const machines = create(1, 5)
  const [listed, members] = [machines.slice(0, 2), machines.slice(2)]
  start(members, members)
  await untilReady(members)
  for (const member of members) member.crash('killed')
  start(members, listed)
  await untilReady(members)
  await cluster.clock.run(5_000)
  start(listed, listed)
  await untilReady(machines)
  expect(clusterCount()).toBe(1)
})

test.each(['a-typo:7000', 'z-typo:7000'])('nodes warn about %s, and follow a corrected list', async (address) => {
  const machines = create(1, 3)
  start(machines, [...machines, { address }])
  await cluster.clock.run(30_000)
  for (const machine of machines) {
    const warnings = events.filter((text) => text.includes(`${machine.address} warn waiting-for-cluster`))
    expect(warnings).toEqual([expect.stringContaining(address)])
    machine.crash('killed')
  }
  start(machines, machines)
  await untilReady(machines)
})

test('a bootstrap node that waits for evidence can be told that it is alone', async () => {
  const machine = create(1, 1)[0]!
  const flags = { kind: 'init', nodes: 1, ranges: 1, listenMs: 0, addresses: [] } as const
  machine.start({ ...flags, evidence: 'others' })
  await cluster.clock.run(6_000)
  expect(events.at(-1)).toContain('--initial-nodes to 1')
  machine.crash('killed')
  machine.start({ ...flags, evidence: 'none' })
  await untilReady([machine])
})

test('a typo in the list of one joiner needs a restart of only that node', async () => {
  const machines = create(1, 3)
  const joiner = machines[2]!
  start([joiner], [...machines, { address: 'z-typo:7000' }])
  start(machines.slice(0, 2), machines)
  await cluster.clock.run(10_000)
  expect(clusterCount()).toBe(0)
  joiner.crash('killed')
  start([joiner], machines)
  await untilReady(machines)
})
