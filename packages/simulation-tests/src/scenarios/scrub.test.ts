import { Buffer } from 'node:buffer'
import { keyAtFraction, keyspacePrefix } from '@cordillera/ranges'
import { NEXT_RELEASE, type SimulatedNode } from '@cordillera/simulator'
import { beforeEach, expect, test, vi } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/**
 * A state database silently loses rows (failure 28 in test/CATALOGUE.md). The scrub quarantines the
 * replica that differs from the majority, and the cluster replaces it.
 */
const RANGES = 3
const keyOf = (name: string): string => `${keyspacePrefix('default')}${keyAtFraction(0.5)}${name}`
const KEYS = Array.from({ length: 40 }, (_, i) => keyOf(`row-${i}`))
const [LOST, OTHER] = [KEYS[7]!, KEYS[8]!]

let cluster: SimulatedCluster

beforeEach(async () => {
  await bootstrap({})
})

async function bootstrap(options: Partial<Record<'nodes' | 'scrubMs' | 'finalizeAfterMs', number>>): Promise<void> {
  cluster = new SimulatedCluster({ seed: 11, runTurns: eventLoopTurns, ranges: RANGES, ...options })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  for (const key of KEYS) await put(key, `first ${key}`)
  // Wait for a flush.
  await cluster.clock.run(5_000)
}

function begunPut(key: string, value: string): Promise<void> {
  const { router } = cluster.nodes()[0]!
  return new Promise<void>((resolve, reject) => {
    router.put(key, Buffer.from(value), cluster.clock.now() + 5_000, (error) => (error ? reject(error) : resolve()))
  })
}

const put = (key: string, value: string): Promise<void> => cluster.settle(begunPut(key, value), 6_000)

function get(key: string): Promise<string | undefined> {
  const { router } = cluster.nodes()[0]!
  const read = new Promise<string | undefined>((resolve, reject) => {
    router.get(key, cluster.clock.now() + 5_000, (error, found) =>
      error ? reject(error) : resolve(found && Buffer.from(found.value).toString()),
    )
  })
  return cluster.settle(read, 6_000)
}

/** Deletes a row from the state database while the node is down. */
async function lose(machine: SimulatedNode, key: string): Promise<void> {
  machine.close()
  expect(await cluster.clock.runUntil(() => machine.status.kind === 'down', 10_000)).toBe(true)
  const batch = machine.engine.batch()
  batch.delete(`d${key}`)
  await cluster.settle(batch.write(), 1_000)
  machine.start()
  expect(await cluster.clock.runUntil(() => cluster.isReady() && cluster.isWhole(), 20_000)).toBe(true)
}

const rangeOf = (machine: SimulatedNode) =>
  machine.replicas.find(({ descriptor: { start, end } }) => start <= LOST && (end === null || LOST < end))!

async function hashes(): Promise<(string | null)[]> {
  const [found] = await cluster.settle(
    cluster.nodes()[0]!.placement.hashes(rangeOf(cluster.machines[0]!).descriptor.rangeId),
    60_000,
  )
  return found!.replicas.map(({ hash }) => hash)
}

const quarantined = (): number[] => cluster.nodes().map((node) => node.metrics().replicas_quarantined)
const events = (): string[] => cluster.failures.map((text) => text.split(' ')[3]!)

async function expectReplaced(machine: SimulatedNode, former: number): Promise<void> {
  const isReplaced = (): boolean =>
    rangeOf(machine)?.replicaId !== former && quarantined().every((count) => count === 0) && cluster.isReady()
  expect(await cluster.clock.runUntil(isReplaced, 60_000)).toBe(true)
  await cluster.clock.run(5_000)
  expect(new Set(await hashes()).size).toBe(1)
  for (const key of KEYS) expect(await get(key)).toBe(`first ${key}`)
  expect(events()).toEqual(['replicas-diverged', 'replica-quarantined'])
  expect(cluster.nodes().filter((node) => node.metrics().replicas_diverged_total === 1)).toHaveLength(1)
}

test('the replicas of every range have equal hashes during writes', async () => {
  let writes = 0
  const writing = async (): Promise<void> => {
    for (; writes < 300; writes++) await begunPut(keyOf(`more-${writes % 50}`), `${writes}`)
  }
  const written = writing()
  const compared = await cluster.settle(cluster.nodes()[1]!.placement.hashes(undefined), 60_000)
  expect(writes).toBeGreaterThan(0)
  expect(compared.length).toBe(RANGES + 1)
  for (const { index, replicas } of compared) {
    expect(replicas.map(({ nodeId }) => nodeId).sort()).toEqual([1, 2, 3])
    expect(replicas.every(({ hash, appliedIndex }) => hash?.length === 64 && appliedIndex >= index)).toBe(true)
    expect(new Set(replicas.map(({ hash }) => hash)).size).toBe(1)
  }
  await cluster.settle(written, 60_000)
  expect(cluster.failures).toEqual([])
})

test('hashing all ranges includes one that splits off in the meantime', async () => {
  const { operations, placement } = cluster.nodes()[0]!
  const { rangeId, epoch } = rangeOf(cluster.machines[0]!).descriptor
  const rightId = 99
  vi.spyOn(operations.scrubber, 'compare').mockImplementationOnce(async (firstId) => {
    await operations.splitter.split({ rangeId, version: epoch.version, key: LOST, rightId }, 10_000)
    return operations.scrubber.compare(firstId)
  })
  const compared = await cluster.settle(placement.hashes(undefined), 60_000)
  expect(compared.map((range) => range.rangeId)).toContain(rightId)
})

test('a follower that lost a row is replaced', async () => {
  const follower = cluster.machines.find((machine) => rangeOf(machine).core.role !== 'leader')!
  const { replicaId } = rangeOf(follower)
  await lose(follower, LOST)
  expect(new Set(await hashes()).size).toBe(2)
  expect(quarantined().reduce((a, b) => a + b)).toBe(1)
  await expectReplaced(follower, replicaId)
})

test('a leader that lost a row is replaced, and the row is readable again', async () => {
  const leader = cluster.machines.find((machine) => rangeOf(machine).core.role === 'leader')!
  const { replicaId, descriptor } = rangeOf(leader)
  await lose(leader, LOST)
  const { nodeId } = leader.node!.identity
  await cluster.settle(
    cluster.nodes()[0]!.operations.replicaChanger.transfer(descriptor.rangeId, nodeId, 10_000),
    20_000,
  )
  expect(await get(LOST)).toBeUndefined()
  await hashes()
  await expectReplaced(leader, replicaId)
})

test.each(['killed', 'power-lost'] as const)('a quarantine survives an immediate crash (%s)', async (how) => {
  const follower = cluster.machines.find((machine) => rangeOf(machine).core.role !== 'leader')!
  const { replicaId } = rangeOf(follower)
  await lose(follower, LOST)
  await hashes()
  follower.crash(how)
  follower.start()
  expect(await cluster.clock.runUntil(() => follower.node !== undefined, 10_000)).toBe(true)
  expect(rangeOf(follower)?.replicaId).not.toBe(replicaId)
  const isReplaced = (): boolean => quarantined().every((count) => count === 0) && cluster.isReady()
  expect(await cluster.clock.runUntil(isReplaced, 60_000)).toBe(true)
  await cluster.clock.run(5_000)
  expect(new Set(await hashes()).size).toBe(1)
})

test('divergence without a majority is logged, and no replica is quarantined', async () => {
  const [first, second] = cluster.machines
  await lose(first!, LOST)
  await lose(second!, OTHER)
  expect(new Set(await hashes()).size).toBe(3)
  await cluster.clock.run(5_000)
  expect(quarantined()).toEqual([0, 0, 0])
  expect(events()).toEqual(['replicas-diverged'])
})

test('during an upgrade, two replicas with the same bug do not outvote the good one', async () => {
  await bootstrap({ finalizeAfterMs: 20_000 })
  const [first, second, good] = cluster.machines
  for (const machine of cluster.machines) machine.installed = NEXT_RELEASE
  await lose(first!, LOST)
  await lose(second!, LOST)
  await lose(good!, keyOf('never-written'))
  expect(new Set(await hashes()).size).toBe(2)
  await cluster.clock.run(30_000)
  await hashes()
  expect(quarantined()).toEqual([0, 0, 0])
  const { upgrades } = first!.node!
  expect(upgrades.progress()).toMatchObject({ held: true, next: NEXT_RELEASE.newest, finalizesAt: null })
  const { findings } = await cluster.settle(first!.node!.doctor(), 10_000)
  expect(findings).toContainEqual(expect.objectContaining({ code: 'UPGRADE_WAITING', severity: 'warning' }))

  await cluster.settle(upgrades.finalize(), 10_000)
  await hashes()
  expect(quarantined()).toEqual([0, 0, 1])
})

test('the periodic scrub finds a lost row', async () => {
  await bootstrap({ scrubMs: 20_000 })
  const follower = cluster.machines.find((machine) => rangeOf(machine).core.role !== 'leader')!
  const { replicaId } = rangeOf(follower)
  await lose(follower, LOST)
  expect(await cluster.clock.runUntil(() => events().includes('replica-quarantined'), 60_000)).toBe(true)
  await expectReplaced(follower, replicaId)
})

test('the scrub of a lone replica finds a value with a wrong checksum', async () => {
  await bootstrap({ nodes: 1, scrubMs: 20_000 })
  const [machine] = cluster.machines
  expect(await hashes()).toEqual([expect.any(String)])
  const batch = machine!.engine.batch()
  batch.put(`d${LOST}`, Buffer.alloc(40, 1))
  await cluster.settle(batch.write(), 1_000)
  expect(await cluster.clock.runUntil(() => events().includes('replica-damaged'), 60_000)).toBe(true)
  expect(await hashes()).toEqual([null])
})

test('an unknown range is an error, and an unreachable voter has no hash', async () => {
  const [asked, , third] = cluster.machines
  await expect(cluster.settle(asked!.node!.placement.hashes(999), 60_000)).rejects.toMatchObject({ code: 'NOT_FOUND' })
  third!.crash('killed')
  // Wait for new leaders. Without one, a replica cannot confirm that it is up to date.
  await cluster.clock.run(5_000)
  expect((await hashes()).filter((hash) => hash === null).length).toBe(1)
  expect(cluster.failures).toEqual([])
})
