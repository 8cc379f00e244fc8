import { Buffer } from 'node:buffer'
import type { SimulatedNode } from '@cordillera/simulator'
import { afterEach, expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

let cluster: SimulatedCluster
afterEach(() => expect([...cluster.failures, ...cluster.checker.violations]).toEqual([]))

const until = async (condition: () => boolean, ms = 30_000) =>
  expect(await cluster.clock.runUntil(condition, ms)).toBe(true)
const leads = ({ replicas }: SimulatedNode) => replicas.filter(({ core }) => core.role === 'leader')
const idOf = ({ node }: SimulatedNode) => node!.identity.nodeId
const findings = async ({ node }: SimulatedNode) => (await cluster.settle(node!.doctor(), 4_000)).findings
const titles = async (machine: SimulatedNode) => (await findings(machine)).map(({ title }) => title)

/** The leader of the system range comes first. */
async function start(seed = 5) {
  const limits = { stateFlushBytes: 1 << 20 }
  cluster = new SimulatedCluster({ seed, runTurns: eventLoopTurns, ranges: 5, segmentBytes: 1 << 20, limits })
  cluster.startAll()
  await until(() => cluster.isReady())
  await cluster.clock.run(8_000)
  const rank = (machine: SimulatedNode) => Number(leads(machine).some(({ descriptor }) => descriptor.rangeId === 1))
  return [...cluster.machines].sort((a, b) => rank(b) - rank(a)) as [SimulatedNode, SimulatedNode, SimulatedNode]
}

/** Starts a put every 200 ms, all over the key space. Resolves to the number of failures so far. */
async function write({ node }: SimulatedNode, bytes: number, durationMs: number): Promise<number> {
  let failures = 0
  for (let i = 0; i < durationMs / 200; i++) {
    const key = `default\x00${'09AZaz'[i % 6]}`
    node!.router.put(key, Buffer.alloc(bytes), cluster.clock.now() + 2_000, (error) => error && failures++)
    await cluster.clock.run(200)
  }
  return failures
}

async function resetLinks(pairs: readonly (readonly [SimulatedNode, SimulatedNode])[], times: number): Promise<void> {
  for (let i = 0; i < times; i++) {
    for (const [a, b] of pairs) cluster.network.reset(a.address, b.address)
    await cluster.clock.run(2_000)
  }
}

test('a node that keeps losing its links gives up its leaderships for a while', async () => {
  const [a, b, c] = await start()
  const links = [b, c].map((other) => [a, other] as const)
  await resetLinks(links, 3)
  await until(() => leads(a).length === 0, 3_000)
  expect(await titles(b)).toEqual([`Links to node ${idOf(a)} keep breaking`])
  expect(await cluster.settle(b.node!.placement.stopObstacle(), 5_000)).toContain(`node ${idOf(a)} has`)
  await resetLinks(links, 1)
  expect(await cluster.clock.runUntil(() => leads(a).length > 0, 7_000)).toBe(false)
  await until(() => leads(a).length > 0)
})

test.each([
  ['one link', 1],
  ['the whole network', 3],
])('no node is blamed if %s keeps breaking', async (_, links) => {
  const [a, b, c] = await start()
  const pairs = [[a, b] as const, [a, c] as const, [b, c] as const]
  await resetLinks(pairs.slice(0, links), 4)
  expect(await titles(c)).toContainEqual(expect.stringMatching(/^Links between nodes .* keep breaking$/))
  expect(cluster.nodes().map((node) => node.metrics().leaderships_shed_total)).toEqual([0, 0, 0])
})

test('the cluster works around a node that loses its large packets, and doctor names the MTU', async () => {
  const [a, b, c] = await start()
  for (const { address } of [b, c]) cluster.network.dropLarge(a.address, address)
  await write(b, 4_000, 15_000)
  expect(await write(b, 4_000, 10_000)).toBe(0)
  expect(leads(a)).toEqual([])
  const found = await findings(c)
  expect(found).toContainEqual(
    expect.objectContaining({ code: 'LINK_UNSTABLE', next: expect.stringContaining('compare the MTU') }),
  )
  expect(found.map(({ code }) => code)).not.toContain('NODE_OVERLOADED')
})

test('a link that loses its large packets is relayed', async () => {
  const [a, b] = await start()
  cluster.network.dropLarge(a.address, b.address)
  await write(b, 4_000, 15_000)
  expect(await write(b, 4_000, 30_000)).toBe(0)
  expect((await findings(a)).map(({ code }) => code)).toContain('LINK_DOWN')
  cluster.network.heal()
  await until(() => a.node!.health.stats.linksDown === 0, 130_000)
})

test.each([2, 5])('lost packets that break no link cost a node its leaderships (seed %i)', async (seed) => {
  const [a, b, c] = await start(seed)
  for (let i = 0; i < 25; i++) {
    // TCP holds back all that follows a lost packet, until it has resent it.
    for (const { address } of [b, c]) cluster.network.block(a.address, address)
    await cluster.clock.run(400)
    cluster.network.heal()
    await cluster.clock.run(700)
  }
  expect(await titles(b)).toEqual([`Links to node ${idOf(a)} lose or delay packets`])
  expect(leads(a)).toEqual([])
  await cluster.clock.run(30_000)
  expect(await titles(b)).toEqual([])
})

test('lost packets also cost a node its leaderships while its links carry data', async () => {
  const [a, b, c] = await start()
  for (let i = 0; i < 25; i++) {
    for (const { address } of [b, c]) cluster.network.block(a.address, address)
    await write(b, 40_000, 400)
    cluster.network.heal()
    await write(b, 40_000, 800)
  }
  expect(await titles(b)).toEqual([`Links to node ${idOf(a)} lose or delay packets`])
  expect(leads(a)).toEqual([])
})

test('late pongs from busy nodes do not cost an idle node its leaderships', async () => {
  const [a, b, c] = await start()
  for (let i = 0; i < 25; i++) {
    for (const busy of [b, c]) busy.pause()
    await cluster.clock.run(400)
    for (const busy of [b, c]) busy.resume()
    await cluster.clock.run(700)
  }
  expect((await findings(a)).map(({ code }) => code)).not.toContain('LINK_UNSTABLE')
  expect(a.node!.metrics().leaderships_shed_total).toBe(0)
})

test('doctor finds a full link, but not a busy one', async () => {
  const [a, b] = await start()
  await write(b, 40_000, 10_000)
  expect(await titles(b)).toEqual([])
  cluster.network.narrowHost(a.address, 190)
  // A link is a bottleneck only after half a minute.
  await write(b, 40_000, 45_000)
  expect(await findings(b)).toMatchObject([
    { code: 'LINK_FULL', nodes: expect.arrayContaining([idOf(a)]), next: expect.stringContaining('its weight') },
    { code: 'BOTTLENECK', nodes: [idOf(a)] },
  ])
})

test('with look-ups of five seconds, nodes reconnect and restart, and doctor says so', async () => {
  const [a, b, c] = await start()
  for (const { address } of cluster.machines) cluster.network.host(address).lookUpMs = 5_000
  await resetLinks([[a, b] as const, [a, c] as const, [b, c] as const], 1)
  expect(cluster.isWhole()).toBe(true)
  c.crash('killed')
  c.start()
  await until(() => cluster.isReady(), 4_000)
  expect((await findings(a)).map(({ code }) => code)).toEqual(['DNS_SLOW'])
})
