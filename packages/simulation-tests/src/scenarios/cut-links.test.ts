import { Buffer } from 'node:buffer'
import { keyAtFraction, keyspacePrefix, type Mutation } from '@cordillera/ranges'
import type { SimulatedNode } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/**
 * Partial partitions in which all nodes stay connected through others (failures 7 and 41 in
 * test/CATALOGUE.md). Every range must accept writes through every node.
 */
const RANGES = 6
const KEYS = Array.from({ length: RANGES }, (_, i) => `${keyspacePrefix('default')}${keyAtFraction(i / RANGES)}key`)
/** Time to notice a silent link and find another route. */
const FOUND_MS = 4_000

async function bootstrap(seed: number, nodes: number): Promise<SimulatedCluster> {
  const cluster = new SimulatedCluster({ seed, runTurns: eventLoopTurns, ranges: RANGES, nodes })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  await cluster.clock.run(10_000)
  return cluster
}

/** Writes one batch over all ranges, and reads each key, through every node. */
async function expectProgress(cluster: SimulatedCluster): Promise<void> {
  const { clock, machines } = cluster
  for (const [i, machine] of machines.entries()) {
    const value = `${clock.now()} ${i}`
    expect(await writeAll(cluster, machine, value)).toBe('ok')
    const reader = machines[(i + 1) % machines.length]!.node!.router
    for (const key of KEYS) {
      const read = new Promise<string>((resolve) => {
        reader.get(key, clock.now() + 1_000, (error, found) =>
          resolve(error?.code ?? Buffer.from(found?.value ?? []).toString()),
        )
      })
      expect(await cluster.settle(read, 2_000)).toBe(value)
    }
  }
}

function writeAll(cluster: SimulatedCluster, machine: SimulatedNode, value: string): Promise<string> {
  const mutations = KEYS.map((key): Mutation => ({ kind: 'put', key, value: Buffer.from(value) }))
  const written = machine.node!.router.transactions.write(mutations, cluster.clock.now() + 1_500).then(
    () => 'ok',
    (error) => error.code,
  )
  return cluster.settle(written, 3_000)
}

function cut({ network, machines }: SimulatedCluster, a: number, b: number, ways: 'both' | 'one' = 'both'): void {
  const [one, other] = [machines[a]!.address, machines[b]!.address]
  network.block(one, other)
  if (ways === 'both') network.block(other, one)
}

function expectSound(cluster: SimulatedCluster): void {
  expect([...cluster.checker.violations, ...cluster.failures]).toEqual([])
}

test.each([
  [0, 1, 'both'],
  [1, 2, 'both'],
  [2, 0, 'both'],
  [0, 1, 'one'],
  [1, 0, 'one'],
  [2, 1, 'one'],
] as const)(
  'all ranges stay available with the link from machine %i to %i cut (directions: %s)',
  async (a, b, ways) => {
    const cluster = await bootstrap(a + 3 * b, 3)
    cut(cluster, a, b, ways)
    await cluster.clock.run(FOUND_MS)
    const leaderChanges = (): number =>
      cluster.nodes().reduce((sum, node) => sum + node.metrics().leader_changes_total, 0)
    const before = leaderChanges()
    for (let round = 0; round < 3; round++) {
      await expectProgress(cluster)
      await cluster.clock.run(10_000)
    }
    expect(leaderChanges()).toBe(before)
    cluster.network.heal()
    await cluster.clock.run(10_000)
    await expectProgress(cluster)
    expectSound(cluster)
  },
)

test('five nodes connected only in a chain stay available', async () => {
  const cluster = await bootstrap(20, 5)
  for (let a = 0; a < 5; a++) for (let b = a + 2; b < 5; b++) cut(cluster, a, b)
  await cluster.clock.run(2 * FOUND_MS)
  for (let round = 0; round < 3; round++) {
    await expectProgress(cluster)
    await cluster.clock.run(5_000)
  }
  expectSound(cluster)
})

test('a flapping link causes only brief interruptions', async () => {
  const cluster = await bootstrap(21, 3)
  let failed = 0
  for (let second = 0; second < 60; second++) {
    if (second % 10 === 0) cut(cluster, 0, 1)
    if (second % 10 === 5) cluster.network.heal()
    for (const machine of cluster.machines) if ((await writeAll(cluster, machine, `${second}`)) !== 'ok') failed++
    await cluster.clock.run(1_000)
  }
  expect(failed).toBeLessThan(12)
  expectSound(cluster)
})
