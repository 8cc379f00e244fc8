import { Buffer } from 'node:buffer'
import { CordilleraError } from '@cordillera/base'
import { keyspacePrefix, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { SimulatedNode } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/**
 * The system range loses its majority. Nothing can be written until an operator recovers it from
 * its last replicas. After that, the cluster works as before, and nodes that return with old disks
 * join it.
 */
class SystemRangeRecoveryFixture {
  readonly cluster: SimulatedCluster
  key = `${keyspacePrefix('default')}key`

  constructor(seed: number, nodes: number) {
    this.cluster = new SimulatedCluster({ seed, runTurns: eventLoopTurns, ranges: 4, nodes })
  }

  async bootstrap(): Promise<void> {
    this.cluster.startAll()
    await this.until(() => this.cluster.isReady(), 30_000)
  }

  /** Picks a key whose range has a replica on one of these machines. */
  useKeyOn(machines: readonly SimulatedNode[]): void {
    const ids = machines.map(({ node }) => node!.identity.nodeId)
    const range = [...machines[0]!.node!.router.descriptors()].find(({ rangeId, replicas }) => {
      return rangeId !== SYSTEM_RANGE_ID && replicas.some(({ nodeId }) => ids.includes(nodeId))
    })
    this.key = `${range!.start}key`
  }

  async until(what: () => boolean, ms: number): Promise<void> {
    expect(await this.cluster.clock.runUntil(what, ms)).toBe(true)
  }

  get alive(): SimulatedNode[] {
    return this.cluster.machines.filter(({ node }) => node !== undefined)
  }

  /** Counts the open replicas of the system range by range version. */
  copies(): Map<number, number> {
    const counts = new Map<number, number>()
    for (const { replicas } of this.alive) {
      for (const { descriptor } of replicas) {
        if (descriptor.rangeId !== SYSTEM_RANGE_ID) continue
        counts.set(descriptor.epoch.version, 1 + (counts.get(descriptor.epoch.version) ?? 0))
      }
    }
    return counts
  }

  leaders(): SimulatedNode[] {
    return this.alive.filter(({ replicas }) =>
      replicas.some(({ descriptor, core }) => descriptor.rangeId === SYSTEM_RANGE_ID && core.role === 'leader'),
    )
  }

  /** Partitions these machines from the others. */
  cutOff(machines: readonly SimulatedNode[]): void {
    const { network } = this.cluster
    for (const a of machines) {
      for (const b of this.cluster.machines) {
        if (machines.includes(b)) continue
        network.block(a.address, b.address)
        network.block(b.address, a.address)
      }
    }
  }

  async expectReunited(): Promise<void> {
    const { cluster } = this
    const all = cluster.machines.length
    await this.until(() => this.alive.length === all && cluster.isWhole(), 60_000)
    await this.until(() => this.copies().size === 1 && this.copies().values().next().value === all, 120_000)
    expect(this.leaders().length).toBe(1)
    expect([...cluster.checker.violations, ...cluster.failures]).toEqual([])
  }

  /** Resolves with the new version, or 0 on failure. */
  put(machine: SimulatedNode, value: string): Promise<number> {
    const { router } = machine.node!
    const deadlineMs = this.cluster.clock.now() + 2_000
    const written = new Promise<number>((resolve) => {
      router.put(this.key, Buffer.from(value), deadlineMs, (error, version) =>
        resolve(error === undefined ? version : 0),
      )
    })
    return this.cluster.settle(written, 5_000)
  }

  /** Reads the value at a fresh snapshot. */
  async scanned(machine: SimulatedNode): Promise<string | undefined> {
    const plan = {
      start: this.key,
      end: `${this.key}\x00`,
      reverse: false,
      limit: 1,
      bytesMax: 1 << 20,
      values: true,
      at: 0,
    }
    const deadlineMs = this.cluster.clock.now() + 5_000
    const { entries } = await this.cluster.settle(machine.node!.router.scan(plan, deadlineMs), 10_000)
    return entries[0] && Buffer.from(entries[0].value).toString()
  }

  async recover(machine: SimulatedNode, rangeId: number, acceptDataLoss = true): Promise<string> {
    const { placement } = machine.node!
    try {
      const { operatorId } = await this.cluster.settle(placement.recoverRange(rangeId, acceptDataLoss), 60_000)
      return (await this.cluster.settle(placement.awaitOperator(operatorId, 60_000), 70_000)).state
    } catch (error) {
      if (error instanceof CordilleraError) return `${error.code} ${error.message}`
      throw error
    }
  }

  /** Recovers every leaderless range that still has a replica. */
  async recoverOthers(machine: SimulatedNode): Promise<void> {
    for (const { rangeId } of [...machine.node!.router.descriptors()]) {
      const outcome = await this.recover(machine, rangeId)
      if (outcome !== 'done') expect(outcome).toMatch(/^NOT_FOUND|^CONFLICT .*(has a leader|has most of its replicas)/)
    }
  }
}

test.each([
  [1, 5, 3, 'keep running'],
  [2, 3, 2, 'keep running'],
  [6, 5, 3, 'lose power too'],
])('seed %i: a cluster of %i nodes recovers after %i are lost and the others %s', async (seed, nodes, lost, fate) => {
  const world = new SystemRangeRecoveryFixture(seed, nodes)
  const { cluster } = world
  const { machines, clock } = cluster
  // The lost oracle's clock was an hour ahead, and so are all its versions.
  for (const machine of machines.slice(0, lost)) machine.clock.jump(3_600_000)
  await world.bootstrap()
  const { nodeId } = machines[0]!.node!.identity
  await cluster.settle(machines[0]!.node!.operations.replicaChanger.transfer(SYSTEM_RANGE_ID, nodeId, 20_000), 30_000)
  await clock.run(5_000)
  world.useKeyOn(machines.slice(lost))
  const before = await world.put(machines[0]!, 'before')
  expect(before).toBeGreaterThan(0)
  await clock.run(2_000)
  const gone = machines.slice(0, lost)
  const left = machines.slice(lost)
  for (const machine of fate === 'keep running' ? gone : machines) machine.crash('power-lost')
  for (const machine of left) machine.start()
  await clock.run(5_000)
  expect(await world.put(left[0]!, 'lost')).toBe(0)

  const asked = await world.recover(left[0]!, SYSTEM_RANGE_ID, false)
  expect(asked).toMatch(/^BAD_REQUEST .*range 1 would continue from .* are gone for good/)
  expect(await world.recover(left.at(-1)!, SYSTEM_RANGE_ID)).toBe('done')
  expect(await world.recover(left[0]!, SYSTEM_RANGE_ID)).toMatch(/^CONFLICT .*has a leader/)
  await world.recoverOthers(left[0]!)
  expect(await world.scanned(left[0]!)).toBe('before')
  expect(await world.put(left[0]!, 'after')).toBeGreaterThan(before)
  expect(await world.scanned(left[0]!)).toBe('after')

  // The returning nodes are a majority of the old range.
  for (const machine of gone) machine.start()
  await world.expectReunited()
  for (const machine of machines) expect(await world.scanned(machine)).toBe('after')
})

test('the most advanced replica survives', async () => {
  const world = new SystemRangeRecoveryFixture(3, 5)
  const { machines, network, clock } = world.cluster
  await world.bootstrap()
  const [behind, ahead] = [machines[3]!, machines[4]!]
  world.cutOff([behind])
  await clock.run(5_000)
  await world.cluster.settle(ahead.node!.placement.setSettings({ balanceTolerance: 0.25 }), 20_000)
  await clock.run(1_000)
  for (const machine of machines.slice(0, 3)) {
    machine.crash('killed')
    network.reset(behind.address, machine.address)
  }
  network.heal()
  await clock.run(5_000)
  expect(await world.recover(behind, SYSTEM_RANGE_ID)).toBe('done')
  expect(world.leaders()).toEqual([ahead])
  const { balanceTolerance } = await world.cluster.settle(behind.node!.placement.settings(), 20_000)
  expect(balanceTolerance).toBe(0.25)
})

test('the survivor is lost too, and returns after a second recovery', async () => {
  const world = new SystemRangeRecoveryFixture(4, 5)
  const { machines, clock } = world.cluster
  await world.bootstrap()
  for (const machine of machines.slice(0, 3)) machine.crash('power-lost')
  await clock.run(5_000)
  expect(await world.recover(machines[3]!, SYSTEM_RANGE_ID)).toBe('done')
  const [first] = world.leaders()
  const second = machines.slice(3).find((machine) => machine !== first)!
  await clock.run(5_000)
  first!.crash('power-lost')
  await clock.run(5_000)
  expect(await world.recover(second, SYSTEM_RANGE_ID)).toBe('done')
  await world.cluster.settle(second.node!.placement.setSettings({ balanceTolerance: 0.25 }), 20_000)
  for (const machine of machines) machine.start()
  await world.expectReunited()
  const { balanceTolerance } = await world.cluster.settle(first!.node!.placement.settings(), 20_000)
  expect(balanceTolerance).toBe(0.25)
  expect(await world.put(first!, 'one cluster')).toBeGreaterThan(0)
})

test('an old majority that returns in isolation gives way as soon as it hears of the recovery', async () => {
  const world = new SystemRangeRecoveryFixture(5, 5)
  const { machines, network, clock } = world.cluster
  await world.bootstrap()
  const gone = machines.slice(0, 3)
  for (const machine of gone) machine.crash('power-lost')
  await clock.run(5_000)
  expect(await world.recover(machines[4]!, SYSTEM_RANGE_ID)).toBe('done')
  world.cutOff(gone)
  for (const machine of gone) machine.start()
  await clock.run(10_000)
  expect(world.leaders().length).toBe(2)
  network.heal()
  await world.expectReunited()
  expect(await world.put(machines[0]!, 'one cluster')).toBeGreaterThan(0)
  for (const machine of machines) expect(await world.scanned(machine)).toBe('one cluster')
})
