import { Buffer } from 'node:buffer'
import { keyAtFraction, keyspacePrefix } from '@cordillera/ranges'
import type { SimulatedNode } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/**
 * Slow, stalled and full disks (failures 23 and 24 in test/CATALOGUE.md). Writes continue while a
 * quorum is healthy. Leaderships leave a bad store and return when it recovers, without flapping.
 */
const RANGES = 6
const KEYS = Array.from({ length: RANGES }, (_, i) => `${keyspacePrefix('default')}${keyAtFraction(i / RANGES)}key`)

class UnhealthyStoresFixture {
  readonly cluster: SimulatedCluster
  readonly machines: readonly SimulatedNode[]
  #values = 0

  private constructor(seed: number, nodes: number) {
    this.cluster = new SimulatedCluster({ seed, runTurns: eventLoopTurns, ranges: RANGES, nodes })
    this.machines = this.cluster.machines
  }

  /** Bootstraps a cluster and waits until its leaders are balanced. */
  static async bootstrap(seed: number, nodes = 3): Promise<UnhealthyStoresFixture> {
    const world = new UnhealthyStoresFixture(seed, nodes)
    world.cluster.startAll()
    expect(await world.cluster.clock.runUntil(() => world.cluster.isReady(), 30_000)).toBe(true)
    await world.pass(10_000)
    for (const machine of world.machines) expect(leadersOf(machine)).toBeGreaterThan(0)
    return world
  }

  pass(ms: number): Promise<void> {
    return this.cluster.clock.run(ms)
  }

  async until(what: () => boolean, ms: number): Promise<void> {
    expect(await this.cluster.clock.runUntil(what, ms)).toBe(true)
  }

  /** Resolves with `ok` or an error code, and the latency. */
  async attempt(machine: SimulatedNode, kind: 'put' | 'delete' | 'get', key: string): Promise<[string, number]> {
    const { clock } = this.cluster
    const begin = clock.now()
    const { router } = machine.node!
    const outcome = await this.cluster.settle(
      new Promise<string>((resolve) => {
        const done = (error: { code: string } | undefined): void => resolve(error?.code ?? 'ok')
        const deadlineMs = begin + 5_000
        if (kind === 'put') router.put(key, Buffer.from(`v${++this.#values}`), deadlineMs, done)
        else if (kind === 'delete') router.delete(key, deadlineMs, done)
        else router.get(key, deadlineMs, done)
      }),
      6_000,
    )
    return [outcome, clock.now() - begin]
  }

  /** Runs the operation on every range through every machine other than `except`. */
  async attemptAll(
    kind: 'put' | 'delete' | 'get',
    except?: SimulatedNode,
  ): Promise<{ outcomes: Set<string>; slowestMs: number }> {
    const outcomes = new Set<string>()
    let slowestMs = 0
    for (const machine of this.machines) {
      if (machine === except) continue
      for (const key of KEYS) {
        const [outcome, ms] = await this.attempt(machine, kind, key)
        outcomes.add(outcome)
        slowestMs = Math.max(slowestMs, ms)
      }
    }
    return { outcomes, slowestMs }
  }

  leaderChanges(): number {
    return this.machines.reduce((sum, { node }) => sum + (node?.metrics().leader_changes_total ?? 0), 0)
  }

  expectSound(): void {
    expect([...this.cluster.checker.violations, ...this.cluster.failures]).toEqual([])
  }
}

function leadersOf(machine: SimulatedNode): number {
  return machine.node?.metrics().leaders ?? 0
}

const OK = new Set(['ok'])

test.each([1, 2, 3])(
  'seed %i: a stalled store gives up its leaderships and regains them when it recovers',
  async (seed) => {
    const world = await UnhealthyStoresFixture.bootstrap(seed)
    const victim = world.machines[seed % 3]!
    const before = world.leaderChanges()
    victim.stallSyncs()
    // Writes wait only until the stall is detected, which takes a second.
    const first = await world.attemptAll('put')
    expect(first.outcomes).toEqual(OK)
    expect(first.slowestMs).toBeLessThan(1_500)
    await world.until(() => leadersOf(victim) === 0, 3_000)
    // Allow one leader change per range.
    expect(world.leaderChanges() - before).toBeLessThanOrEqual(RANGES + 1)
    // Let the other nodes rebalance their leaders.
    await world.pass(5_000)
    const settled = world.leaderChanges()
    for (let round = 0; round < 3; round++) {
      const { outcomes, slowestMs } = await world.attemptAll('put')
      expect(outcomes).toEqual(OK)
      expect(slowestMs).toBeLessThan(200)
      await world.pass(3_000)
      expect(leadersOf(victim)).toBe(0)
    }
    expect(world.leaderChanges()).toBe(settled)
    victim.releaseSyncs()
    await world.until(() => leadersOf(victim) > 0, 20_000)
    expect(victim.node!.metrics().store_health).toBe(0)
    expect((await world.attemptAll('put')).outcomes).toEqual(OK)
    world.expectSound()
  },
)

test('a store whose sync hangs stops itself, and rejoins after a restart', async () => {
  const world = await UnhealthyStoresFixture.bootstrap(4)
  const victim = world.machines[1]!
  victim.hasBadDisk = true
  victim.stallSyncs()
  // An idle store does not sync.
  const deadlineMs = world.cluster.clock.now() + 5_000
  world.machines[0]!.node!.router.put(KEYS[0]!, Buffer.from('v'), deadlineMs, () => {})
  await world.pass(25_000)
  expect(victim.status.kind).toBe('up')
  await world.until(() => victim.status.kind === 'failed', 10_000)
  expect(victim.status).toMatchObject({ error: { code: 'DISK_FAILED' } })
  const { outcomes, slowestMs } = await world.attemptAll('put', victim)
  expect(outcomes).toEqual(OK)
  expect(slowestMs).toBeLessThan(200)
  victim.heal()
  victim.start()
  await world.until(() => leadersOf(victim) > 0, 30_000)
  world.expectSound()
})

test('a store that is repeatedly slow regains leaderships less and less often', async () => {
  const world = await UnhealthyStoresFixture.bootstrap(5)
  const victim = world.machines[2]!
  let isLeading = true
  let returns = 0
  for (let second = 0; second < 120; second++) {
    // The disk is slow for five seconds in ten.
    victim.syncExtraMs = second % 10 < 5 ? 300 : 0
    for (const key of KEYS.slice(0, 2)) await world.attempt(world.machines[0]!, 'put', key)
    await world.pass(1_000)
    const leads = leadersOf(victim) > 0
    if (leads && !isLeading) returns++
    isLeading = leads
  }
  expect(returns).toBeLessThanOrEqual(4)
  victim.syncExtraMs = 0
  await world.until(() => leadersOf(victim) > 0, 40_000)
  world.expectSound()
})

test('if all stores are slow, no leadership moves and all writes succeed', async () => {
  const world = await UnhealthyStoresFixture.bootstrap(6)
  for (const machine of world.machines) machine.syncExtraMs = 400
  await world.attemptAll('put')
  await world.until(() => world.machines.every(({ node }) => node!.metrics().store_health === 1), 20_000)
  await world.pass(5_000)
  const before = world.leaderChanges()
  for (let round = 0; round < 3; round++) {
    const { outcomes, slowestMs } = await world.attemptAll('put')
    expect(outcomes).toEqual(OK)
    expect(slowestMs).toBeLessThan(3_000)
  }
  expect(world.leaderChanges()).toBe(before)
  // Slow stores still elect new leaders when one of them dies.
  const [victim, ...others] = world.machines
  const gone = new Set(victim!.replicas.map(({ replicaId }) => replicaId))
  victim!.crash('killed')
  const isLed = ({ core }: { core: { leader: number } }): boolean => core.leader !== 0 && !gone.has(core.leader)
  await world.until(() => others.every(({ replicas }) => replicas.every(isLed)), 8_000)
  expect((await world.attemptAll('put', victim)).outcomes).toEqual(OK)
  world.expectSound()
})

test.each([7, 8])('seed %i: full disks refuse only puts, and accept them again when space is freed', async (seed) => {
  const world = await UnhealthyStoresFixture.bootstrap(seed)
  expect((await world.attemptAll('put')).outcomes).toEqual(OK)
  const incarnations = world.machines.map(({ node }) => node)
  // Free space stays between 25 % and 100 % of the reserve, even after one more log segment.
  for (const machine of world.machines) machine.fillDisk(56 << 10)
  await world.pass(2_000)
  const puts = await world.attemptAll('put')
  expect(puts.outcomes).toEqual(new Set(['DISK_FULL']))
  expect(puts.slowestMs).toBeLessThan(100)
  expect((await world.attemptAll('get')).outcomes).toEqual(OK)
  expect((await world.attemptAll('delete')).outcomes).toEqual(OK)
  for (const machine of world.machines) machine.emptyDisk()
  await world.pass(2_000)
  expect((await world.attemptAll('put')).outcomes).toEqual(OK)
  expect(world.machines.map(({ node }) => node)).toEqual(incarnations)
  world.expectSound()
})

test('one full disk fails no writes, and its node leads again when space is freed', async () => {
  const world = await UnhealthyStoresFixture.bootstrap(9)
  const victim = world.machines[1]!
  victim.fillDisk(8 << 10)
  await world.until(() => leadersOf(victim) === 0, 3_000)
  for (let round = 0; round < 5; round++) {
    const { outcomes, slowestMs } = await world.attemptAll('put')
    expect(outcomes).toEqual(OK)
    expect(slowestMs).toBeLessThan(500)
    await world.pass(2_000)
  }
  expect(victim.node!.metrics().store_space).toBe(2)
  const { node } = victim
  victim.emptyDisk()
  await world.until(() => leadersOf(victim) > 0, 10_000)
  expect(victim.node).toBe(node)
  world.expectSound()
})

test('full disks accept deletes that are batched with a refused put', async () => {
  const world = await UnhealthyStoresFixture.bootstrap(10)
  for (const machine of world.machines) machine.fillDisk(40 << 10)
  await world.pass(2_000)
  const { clock } = world.cluster
  const { router } = world.machines[0]!.node!
  const ended: string[] = []
  const deadlineMs = clock.now() + 5_000
  const done = (name: string) => (error: { code: string } | undefined) => ended.push(`${name} ${error?.code ?? 'ok'}`)
  router.delete(KEYS[0]!, deadlineMs, done('delete'))
  router.put(KEYS[0]!, Buffer.from('v'), deadlineMs, done('put'))
  router.delete(`${KEYS[0]!}2`, deadlineMs, done('other delete'))
  await world.until(() => ended.length === 3, 1_000)
  expect(ended.sort()).toEqual(['delete ok', 'other delete ok', 'put DISK_FULL'])
  world.expectSound()
})
