import { Buffer } from 'node:buffer'
import { ByteReader, type Key, PROTOCOL_NEWEST, silentLogger } from '@cordillera/base'
import { ClusterClient } from '@cordillera/node'
import { keyspacePrefix, type RangeMetadata, spanContains } from '@cordillera/ranges'
import { ProcessClock, VirtualTransport } from '@cordillera/simulator'
import { beforeEach, describe, expect, it } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

let cluster: SimulatedCluster
let clients: number
beforeEach(async () => {
  clients = 0
  cluster = new SimulatedCluster({ seed: 5, runTurns: eventLoopTurns, ranges: 4 })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
})

class SimulatedClient {
  readonly clock = new ProcessClock(cluster.clock)
  readonly host = cluster.network.host(`client-${++clients}:1`)
  #client: ClusterClient | undefined

  async connect(address = cluster.machines[0]!.address): Promise<this> {
    const { clock, host } = this
    host.powerOn()
    const platform = { clock, random: cluster.fork(), logger: silentLogger }
    const transport = new VirtualTransport({ host, clock })
    this.#client = await until(ClusterClient.connect([address], 10_000, { ...platform, transport }))
    return this
  }

  get core(): ClusterClient {
    return this.#client!
  }

  kill(): void {
    this.clock.kill()
    this.host.killProcess()
  }

  put(key: Key, value: string, timeoutMs = 5_000): Promise<number> {
    return this.#call(timeoutMs, (deadlineMs, done) => {
      this.core.router.put(key, Buffer.from(value), deadlineMs, done)
    })
  }

  async get(key: Key): Promise<string | undefined> {
    const found = await this.#call<{ value: Uint8Array } | undefined>(5_000, (deadlineMs, done) => {
      this.core.router.get(key, deadlineMs, done)
    })
    return found && Buffer.from(found.value).toString()
  }

  snapshot(): Promise<number> {
    return this.#call(5_000, (deadlineMs, done) => this.core.snapshots.open(0, deadlineMs, done))
  }

  async scan(at: number): Promise<string[]> {
    const span = { start: 'default\x00', end: 'default\x01', reverse: false }
    const plan = { ...span, limit: 100, bytesMax: 1 << 20, values: true, at }
    const { entries } = await this.core.router.scan(plan, cluster.clock.now() + 5_000)
    return entries.map(({ key, value }) => `${key.slice(8)}=${Buffer.from(value)}`)
  }

  /** Returns false if another client wrote first. */
  async increment(key: Key): Promise<boolean> {
    const found = await this.#call<{ value: Uint8Array; version: number } | undefined>(5_000, (deadlineMs, done) => {
      this.core.router.get(key, deadlineMs, done)
    })
    const value = Buffer.from(String(1 + Number(found === undefined ? 0 : Buffer.from(found.value).toString())))
    const guard = { ifVersion: found?.version ?? 0 }
    try {
      await this.#call(5_000, (deadlineMs, done) => this.core.router.put(key, value, deadlineMs, done, { guard }))
      return true
    } catch (error) {
      if ((error as { code?: string }).code === 'VERSION_MISMATCH') return false
      throw error
    }
  }

  #call<T>(timeoutMs: number, begin: (deadlineMs: number, done: (error: unknown, value: T) => void) => void) {
    return new Promise<T>((resolve, reject) => {
      begin(cluster.clock.now() + timeoutMs, (error, value) => (error ? reject(error) : resolve(value)))
    })
  }
}

function until<T>(promise: Promise<T>): Promise<T> {
  return cluster.settle(promise, 30_000)
}

/** One key in each range. */
const KEYS = ['0', '9', 'h', 'u'].map((key) => `default\x00${key}`)

async function took(promise: Promise<unknown>): Promise<number> {
  const sinceMs = cluster.clock.now()
  await until(promise)
  return cluster.clock.now() - sinceMs
}

describe('a client', () => {
  it('reads and writes every range in one round trip, and opens snapshots', async () => {
    const client = await new SimulatedClient().connect()
    await until(Promise.all(KEYS.map((key) => client.put(key, 'first'))))
    expect(await took(client.put(KEYS[0]!, 'second'))).toBeLessThan(30)
    expect(await took(client.get(KEYS[0]!))).toBeLessThan(20)
    const snapshot = client.snapshot()
    expect(await took(snapshot)).toBeLessThan(30)
    const mutations = KEYS.map((key) => ({ kind: 'put', key, value: Buffer.from('third') }) as const)
    const write = client.core.router.transactions.write(mutations, cluster.clock.now() + 5_000)
    expect(await took(write)).toBeLessThan(150)
    expect(await until(client.scan(await snapshot))).toEqual(['0=second', '9=first', 'h=first', 'u=first'])
    expect(await until(client.scan(0))).toEqual(['0=third', '9=third', 'h=third', 'u=third'])
    expect(cluster.failures).toEqual([])
  })

  it('gets UNAVAILABLE if no node is listening', async () => {
    await expect(new SimulatedClient().connect('nobody:1')).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  })

  it('survives the death of a leader and a restart of the whole cluster', async () => {
    const client = await new SimulatedClient().connect()
    await until(Promise.all(KEYS.map((key) => client.put(key, 'before'))))
    for (const machine of cluster.machines) {
      machine.crash('killed')
      await until(Promise.all(KEYS.map((key) => client.put(key, machine.address))))
      machine.start()
      expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
    }
    for (const machine of cluster.machines) machine.crash('power-lost')
    await expect(until(client.put(KEYS[0]!, 'to nobody', 500))).rejects.toMatchObject({ retry: expect.any(String) })
    for (const machine of cluster.machines) machine.start()
    await until(client.put(KEYS[0]!, 'after', 20_000))
    const values = await until(Promise.all(KEYS.map((key) => client.get(key))))
    expect(values).toEqual(['after', ...Array(3).fill(cluster.machines[2]!.address)])
    expect(cluster.failures).toEqual([])
  })

  it('keeps its snapshot through an oracle failover, and for a minute after it dies', async () => {
    const [client, other] = [await new SimulatedClient().connect(), await new SimulatedClient().connect()]
    await until(client.put(KEYS[0]!, 'old'))
    const at = await until(client.snapshot())
    await until(other.put(KEYS[0]!, 'new'))
    const oracle = cluster.machines.find(({ replicas }) =>
      replicas.some(({ descriptor, core }) => descriptor.rangeId === 1 && core.role === 'leader'),
    )!
    oracle.crash('killed')
    await until(other.put(KEYS[0]!, 'newer'))
    oracle.start()
    await cluster.clock.run(30_000)
    expect(await until(client.scan(at))).toEqual(['0=old'])
    client.kill()
    await cluster.clock.run(30_000)
    expect(await until(other.scan(at))).toEqual(['0=old'])
    await cluster.clock.run(45_000)
    await expect(until(other.scan(at))).rejects.toMatchObject({ code: 'SNAPSHOT_EXPIRED' })
    expect(cluster.failures).toEqual([])
  })

  it('shares a counter with another client without losing increments, using one session', async () => {
    const pair = [await new SimulatedClient().connect(), await new SimulatedClient().connect()]
    let increments = 0
    for (let round = 0; round < 50; round++) {
      const counted = await until(Promise.all(pair.map((client) => client.increment(KEYS[1]!))))
      increments += counted.filter(Boolean).length
      await cluster.clock.run(10_000)
    }
    expect(increments).toBeGreaterThanOrEqual(50)
    expect(await until(pair[0]!.get(KEYS[1]!))).toBe(String(increments))
    const replicas = cluster.machines.flatMap((machine) => machine.replicas)
    const counting = replicas.filter(({ descriptor }) => spanContains(descriptor, KEYS[1]!))
    expect(counting.map(({ state }) => sessionsIn(state.metadata))).toEqual([2, 2, 2])
    expect(cluster.failures).toEqual([])
  }, 60_000)
})

function sessionsIn(metadata: RangeMetadata): number {
  const reader = new ByteReader(metadata.encode(PROTOCOL_NEWEST))
  reader.u8()
  const [, , sessions] = [reader.varint(), reader.varint(), reader.varint()]
  return sessions
}

it('a presplit spreads empty ranges over the nodes, and they merge again if they stay empty', async () => {
  cluster = new SimulatedCluster({ seed: 5, runTurns: eventLoopTurns, nodes: 5, ranges: 1 })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  const node = cluster.machines[0]!.node!
  const listRanges = async () => (await until(node.ranges({}))).ranges.slice(1)
  const { spans } = (await new SimulatedClient().connect()).core
  const keys = Array.from({ length: 19 }, (_, i) => `${keyspacePrefix('default')}${10 + i}`)
  await until(Promise.all([spans.presplit(keys), spans.presplit(keys.slice(15))]))
  const ranges = await listRanges()
  expect(ranges).toHaveLength(20)
  // The balancer counts the leadership of the system range too.
  const { ranges: all } = await until(node.ranges({}))
  for (const id of [1, 2, 3, 4, 5]) {
    expect(ranges.filter(({ replicas }) => replicas.some(({ nodeId }) => nodeId === id)).length).toBeGreaterThan(9)
    expect(all.filter(({ leader }) => leader === id).length).toBeGreaterThan(1)
  }
  await until(node.placement.setSettings({ rangeMergeCooldownMs: 1_000 }))
  await cluster.clock.runUntil(() => false, 30_000)
  expect((await listRanges()).length).toBeLessThan(20)
})

it('a presplit refuses a key of the system range', async () => {
  const { spans } = (await new SimulatedClient().connect()).core
  const refusal = spans.presplit(['\x00m']).catch((error) => error)
  await cluster.clock.run(35_000)
  expect(await refusal).toMatchObject({ cause: { code: 'BAD_REQUEST' } })
})

it('a scatter goes on under the next driver, and moves no other range', async () => {
  cluster = new SimulatedCluster({ seed: 5, runTurns: eventLoopTurns, nodes: 5, ranges: 10 })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  await cluster.clock.run(10_000)
  const node = cluster.machines[0]!.node!
  const listRanges = async () => (await until(node.ranges({}))).ranges
  const nodesOf = ({ replicas }: { replicas: readonly { nodeId: number }[] }) => replicas.map(({ nodeId }) => nodeId)
  const before = await listRanges()
  const keys = Array.from({ length: 40 }, (_, i) => `${keyspacePrefix('default')}~${10 + i}`)
  const scattered = node.presplitter.scatter({ keys })
  await cluster.clock.run(2_000)
  await until(
    node.placement.startOperator({ kind: 'transfer-leader', rangeId: 1, nodeId: (before[0]!.leader! % 5) + 1 }),
  )
  await cluster.clock.run(20_000)
  expect(await until(scattered)).toBe(true)
  const after = await listRanges()
  expect(after[0]!.leader).not.toBe(before[0]!.leader)
  expect(after.slice(0, -40).map(nodesOf)).toEqual(before.map(nodesOf))
  for (const id of [1, 2, 3, 4, 5]) {
    expect(after.slice(-40).filter((range) => nodesOf(range).includes(id))).toHaveLength(24)
    expect(after.slice(-40).filter(({ leader }) => leader === id).length).toBeLessThanOrEqual(16)
  }
})
