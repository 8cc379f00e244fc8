import { Buffer } from 'node:buffer'
import { type CordilleraError, silentLogger } from '@cordillera/base'
import { ClusterClient } from '@cordillera/node'
import { keyAtFraction } from '@cordillera/ranges'
import { ProcessClock, type SimulatedNode, VirtualTransport } from '@cordillera/simulator'
import { beforeEach, expect, test, vi } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { FULL_SCAN, get, PREFIX, put } from '../workloads/requests.js'

const APP = 'app:1'
const RANGES = 3
const KEYS = Array.from({ length: RANGES }, (_, i) => `${PREFIX}${keyAtFraction(i / RANGES)}key`)
const TIMEOUT_MS = 5_000

let cluster: SimulatedCluster
let machines: [SimulatedNode, SimulatedNode, SimulatedNode]
beforeEach(async () => {
  cluster = new SimulatedCluster({ seed: 3, runTurns: eventLoopTurns, ranges: RANGES })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  machines = [...cluster.machines] as typeof machines
})

const soon = (ms = TIMEOUT_MS) => cluster.clock.now() + ms
const settle = <T>(promise: Promise<T>) => cluster.settle(promise, 60_000)
/** For each machine, the number of clients that reach it through another one. */
const relayed = () => machines.map(({ node }) => node?.metrics().clients_relayed)
const becomes = (counts: readonly number[], withinMs: number) => sees(() => `${relayed()}` === `${counts}`, withinMs)

/** Metrics cost too much to collect after every event. */
async function sees(condition: () => boolean, withinMs: number): Promise<boolean> {
  for (let ms = 0; ms < withinMs && !condition(); ms += 250) await cluster.clock.run(250)
  return condition()
}

function connect(addresses = [machines[0].address]): Promise<ClusterClient> {
  const clock = new ProcessClock(cluster.clock)
  const transport = new VirtualTransport({ host: cluster.network.host(APP), clock })
  const platform = { clock, transport, random: cluster.fork(), logger: silentLogger }
  return settle(ClusterClient.connect(addresses, 10_000, platform))
}

function set(how: 'block' | 'unblock', host: string, ...others: SimulatedNode[]): void {
  for (const { address } of others) {
    cluster.network[how](host, address)
    cluster.network[how](address, host)
  }
}

/** Runs a transaction over all ranges, a get in each, and a scan. */
async function expectService(client: ClusterClient): Promise<void> {
  const value = `at ${cluster.clock.now()}`
  const mutations = KEYS.map((key) => ({ kind: 'put', key, value: Buffer.from(value) }) as const)
  await settle(client.router.transactions.write(mutations, soon()))
  for (const key of KEYS) expect(await settle(get(client, key, soon()))).toMatchObject({ value })
  const { entries } = await settle(client.router.scan(FULL_SCAN, soon()))
  expect(entries.map((entry) => Buffer.from(entry.value).toString())).toEqual(KEYS.map(() => value))
}

async function machineLeading(client: ClusterClient, key: string): Promise<SimulatedNode> {
  await settle(put(client, key, 'x', soon(), {}))
  const { rangeId } = [...client.router.descriptors()].find(({ start, end }) => start <= key && (end ?? '\xff') > key)!
  return machines.find(({ node }) => node!.identity.nodeId === client.router.leaderOf(rangeId))!
}

test('a client that is cut from any one node is served, and goes direct again', async () => {
  const client = await connect()
  for (const machine of machines) {
    set('block', APP, machine)
    await expectService(client)
    const counts = machines.map((one) => Number(one === machine))
    expect(await becomes(counts, 3_000)).toBe(true)
    const { findings } = await settle(machines[0].node!.doctor())
    const nodes = [machine.node!.identity.nodeId]
    expect(findings).toMatchObject([{ code: 'CLIENT_RELAYED', nodes, cause: expect.stringContaining(APP) }])
    set('unblock', APP, machine)
    expect(await becomes([0, 0, 0], 10_000)).toBe(true)
    await expectService(client)
    expect((await settle(machines[0].node!.doctor())).findings).toEqual([])
  }
})

test('a client that reaches one node is served, even by a node that is two links away', async () => {
  const [first, second, third] = machines
  set('block', APP, second, third)
  set('block', first.address, third)
  const client = await connect()
  expect(await becomes([0, 1, 1], 10_000)).toBe(true)
  await expectService(client)
})

test('a client finds another relay when its relay dies', async () => {
  const [first, second, third] = machines
  const client = await connect()
  set('block', APP, second, third)
  expect(await becomes([0, 1, 1], 5_000)).toBe(true)
  set('unblock', APP, second)
  first.crash('power-lost')
  await cluster.clock.run(3_000)
  await expectService(client)
})

test('a load balancer is enough, although each dial meets another node', async () => {
  const host = cluster.network.host(APP)
  const dial = host.dial.bind(host)
  let dials = 0
  host.dial = (address) => dial(address === 'balancer:1' ? machines[dials++ % 3]!.address : 'nowhere:1')
  const client = await connect(['balancer:1'])
  await expectService(client)
  machines[0].crash('killed')
  await expectService(client)
  machines[0].start()
  machines[1].crash('killed')
  await cluster.clock.run(5_000)
  await expectService(client)
})

test('a client turns to its other forwarded port when the first node is cut from the cluster', async () => {
  const [first, second, third] = machines
  const host = cluster.network.host(APP)
  const dial = host.dial.bind(host)
  const ports = new Map([['local:1', first.address]])
  host.dial = (address) => dial(ports.get(address) ?? 'nowhere:1')
  const client = await connect(['local:1', 'local:2'])
  await expectService(client)
  ports.set('local:2', second.address)
  set('block', first.address, second, third)
  await cluster.clock.run(5_000)
  await expectService(client)
})

test('a write whose reply is lost on the direct way takes effect once', async () => {
  const client = await connect()
  const leader = await machineLeading(client, KEYS[0]!)
  const add = () =>
    new Promise((resolve) => {
      client.router.modify(`${KEYS[0]}s`, { step: 'add', by: 1 }, soon(), (error, sum) => resolve(error ?? sum))
    })
  cluster.network.block(leader.address, APP)
  expect([await settle(add()), await settle(add())]).toEqual([1, 2])
})

test('errors name the leader that is out of reach, not the followers that refuse', async () => {
  const client = await connect()
  const leader = await machineLeading(client, KEYS[0]!)
  const { nodeId } = leader.node!.identity
  const host = cluster.network.host(APP)
  const dial = host.dial.bind(host)
  host.dial = () => dial('nowhere:1')
  set('block', APP, leader)
  const failure = (call: Promise<unknown>) => settle(call.catch((error: CordilleraError) => error))
  expect(await failure(put(client, KEYS[0]!, 'y', soon(), {}))).toMatchObject({
    code: 'OUTCOME_UNKNOWN',
    details: { node: nodeId },
  })
  expect(await failure(get(client, KEYS[0]!, soon()))).toMatchObject({
    message: expect.stringContaining(`node ${nodeId}: leads, but is not reachable`),
  })
})

test('a healthy client dials nothing, and a restart gets no relay', async () => {
  await connect()
  await cluster.clock.run(3_000)
  const dial = vi.spyOn(cluster.network.host(APP), 'dial')
  await cluster.clock.run(15_000)
  expect(dial).not.toHaveBeenCalled()
  for (const how of ['killed', 'power-lost'] as const) {
    machines[2].crash(how)
    await cluster.clock.run(5_000)
    machines[2].start()
    expect(await sees(() => relayed().some(Boolean), 8_000)).toBe(false)
  }
})

test("a node that restarts out of the client's reach gets a relay", async () => {
  await connect()
  await cluster.clock.run(3_000)
  machines[2].crash('killed')
  await cluster.clock.run(1_000)
  set('block', APP, machines[2])
  machines[2].start()
  expect(await becomes([0, 0, 1], 8_000)).toBe(true)
})

test('a direct link that keeps breaking is avoided, although it answers probes', async () => {
  await connect()
  for (let loss = 0; loss < 3; loss++) {
    await cluster.clock.run(2_000)
    expect(relayed()).toEqual([0, 0, 0])
    cluster.network.reset(APP, machines[2].address)
  }
  expect(await becomes([0, 0, 1], 3_000)).toBe(true)
  expect(await becomes([0, 0, 0], 10_000)).toBe(false)
  expect(await becomes([0, 0, 0], 10_000)).toBe(true)
})

test('a client leaves its relay only after a slow request has finished', async () => {
  const client = await connect()
  const leader = await machineLeading(client, KEYS[0]!)
  set('block', APP, leader)
  await expectService(client)
  const counts = relayed()
  for (const machine of machines) machine.stallSyncs()
  const written = put(client, KEYS[0]!, 'slow', soon(30_000), {})
  set('unblock', APP, leader)
  expect(await sees(() => `${relayed()}` !== `${counts}`, 8_000)).toBe(false)
  for (const machine of machines) machine.releaseSyncs()
  await settle(written)
  expect(await becomes([0, 0, 0], 5_000)).toBe(true)
})
