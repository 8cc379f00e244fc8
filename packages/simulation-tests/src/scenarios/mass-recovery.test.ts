import { Buffer } from 'node:buffer'
import type { ConfirmedRange, LostRanges, RecoveryOutcome } from '@cordillera/api'
import type { CordilleraNode } from '@cordillera/node'
import { type Descriptor, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { SimulatedNode } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { put } from '../workloads/requests.js'

/** Several nodes are lost at once, and all ranges without a majority are recovered together. */
class MassRecoveryFixture extends SimulatedCluster {
  /** The ranges of users, as the bootstrap created them. */
  initialRanges: Descriptor[] = []
  #lost: SimulatedNode[] = []

  static async ready(seed: number, nodes: number, ranges: number): Promise<MassRecoveryFixture> {
    const world = new MassRecoveryFixture({ seed, runTurns: eventLoopTurns, nodes, ranges })
    world.startAll()
    expect(await world.clock.runUntil(() => world.isReady(), 60_000)).toBe(true)
    await world.settle(world.gateway.placement.setSettings({ placementEnabled: false }), 10_000)
    world.initialRanges = world.gateway.router.descriptors().filter(({ rangeId }) => rangeId !== SYSTEM_RANGE_ID)
    return world
  }

  get gateway(): CordilleraNode {
    return this.nodes()[0]!
  }

  async lose(nodeIds: readonly number[]): Promise<void> {
    this.#lost = this.machines.filter(({ node }) => nodeIds.includes(node!.identity.nodeId))
    for (const machine of this.#lost) machine.crash('power-lost')
    await this.clock.run(8_000)
  }

  async bringBack(): Promise<void> {
    for (const machine of this.#lost) machine.start()
    expect(await this.clock.runUntil(() => this.#lost.every(({ node }) => node?.isReady()), 60_000)).toBe(true)
  }

  /** Finds the ranges as the route does. */
  async list(): Promise<LostRanges['ranges']> {
    const { findings } = await this.settle(this.gateway.doctor(), 5_000)
    const lost = findings.filter(({ code }) => code === 'SYSTEM_RANGE_DOWN' || code === 'RANGE_NO_MAJORITY')
    const rangeIds = lost.flatMap(({ ranges }) => ranges).sort((a, b) => a - b)
    return (await this.settle(this.gateway.placement.assessRanges(rangeIds), 30_000)).ranges
  }

  recover(listed: LostRanges['ranges']): Promise<RecoveryOutcome[]> {
    const confirmed = listed.filter((range): range is ConfirmedRange & typeof range => 'fingerprint' in range)
    return this.settle(this.gateway.placement.recoverRanges(confirmed), 120_000)
  }

  write({ start }: Descriptor): Promise<number> {
    return this.settle(put(this.gateway, `${start}!`, 'value', this.clock.now() + 9_000, {}), 10_000)
  }

  read({ start }: Descriptor): Promise<string> {
    const value = new Promise<string>((resolve) => {
      this.gateway.router.get(`${start}!`, this.clock.now() + 9_000, (error, found) => {
        resolve(error?.code ?? Buffer.from(found?.value ?? []).toString())
      })
    })
    return this.settle(value, 10_000)
  }

  /** The initial ranges with exactly `count` replicas on these nodes. */
  rangesOn(nodeIds: readonly number[], count: number): Descriptor[] {
    return this.initialRanges.filter((range) => nodesOf(range).filter((id) => nodeIds.includes(id)).length === count)
  }

  expectSound(): void {
    expect([...this.checker.violations, ...this.failures]).toEqual([])
  }
}

const nodesOf = ({ replicas }: Descriptor): number[] => replicas.map(({ nodeId }) => nodeId)
const idsOf = (ranges: readonly { rangeId: number }[]): number[] =>
  ranges.map(({ rangeId }) => rangeId).sort((a, b) => a - b)
const statesOf = (outcomes: readonly RecoveryOutcome[]): string[] => [...new Set(outcomes.map(({ state }) => state))]

test('two of nine nodes are lost, and one request recovers all their ranges', async () => {
  const world = await MassRecoveryFixture.ready(1, 9, 72)
  const dead = nodesOf(world.initialRanges[0]!).slice(0, 2)
  const stopped = world.rangesOn(dead, 2)
  expect(stopped.length).toBeGreaterThan(3)
  for (const range of stopped) await world.write(range)
  await world.clock.run(1_000)
  await world.lose(dead)

  const listed = await world.list()
  expect(idsOf(listed)).toEqual(idsOf(stopped))
  const { ranges, warning } = await world.settle(world.gateway.placement.assessRanges(idsOf(listed)), 30_000)
  expect([JSON.stringify(ranges).includes('are lost'), warning?.includes('are lost')]).toEqual([false, true])
  const startedMs = world.clock.now()
  expect(statesOf(await world.recover(listed))).toEqual(['done'])
  // In simulated time, this is less than two grace periods. So no range has started over.
  expect(world.clock.now() - startedMs).toBeLessThan(6_000)
  for (const range of stopped) expect(await world.read(range)).toBe('value')
  expect(await world.list()).toEqual([])
  for (const { detail } of await world.recover(listed)) expect(detail).toContain('nothing to recover')

  await world.bringBack()
  for (const range of stopped) await world.write(range)
  world.expectSound()
})

test('the system range goes first, and a range without any replica does not stop the others', async () => {
  const world = await MassRecoveryFixture.ready(2, 5, 10)
  const dead = nodesOf(world.initialRanges[0]!)
  await world.lose(dead)
  const listed = await world.list()
  const gone = listed.filter(({ fingerprint }) => fingerprint === undefined)
  expect(idsOf(gone)).toEqual(idsOf(world.rangesOn(dead, 3)))
  expect(gone[0]!.detail).toContain('no reachable node has a replica')

  const outcomes = await world.recover(listed.toReversed())
  expect([idsOf(outcomes), statesOf(outcomes)]).toEqual([[1, ...idsOf(world.rangesOn(dead, 2))], ['done']])
  for (const range of world.rangesOn(dead, 2)) await world.write(range)
  expect(await world.list()).toEqual(gone)
  world.expectSound()
})

test('a list is void for ranges whose nodes have returned, or that were written or split since', async () => {
  const world = await MassRecoveryFixture.ready(3, 5, 20)
  const dead = nodesOf(world.initialRanges[0]!).slice(0, 2)
  const [written, split] = world.rangesOn(dead, 2) as [Descriptor, Descriptor]
  await world.lose(dead)
  const listed = await world.list()
  await world.bringBack()
  expect(statesOf(await world.recover(listed))).toEqual(['failed'])

  await world.write(written)
  const { placement } = world.gateway
  const request = { kind: 'split', rangeId: split.rangeId, key: `${split.start}!` } as const
  const { operatorId } = await world.settle(placement.startOperator(request), 20_000)
  expect(await world.settle(placement.awaitOperator(operatorId, 20_000), 30_000)).toMatchObject({ state: 'done' })
  await world.clock.run(1_000)
  await world.lose(dead)
  const changed = listed.filter(({ rangeId }) => rangeId === written.rangeId || rangeId === split.rangeId)
  const refused = { state: 'failed', detail: expect.stringContaining('has changed since it was listed') }
  expect(await world.recover(changed)).toMatchObject([refused, refused])

  const outcomes = await world.recover(await world.list())
  expect([outcomes.length, statesOf(outcomes)]).toEqual([listed.length + 1, ['done']])
  expect(await world.read(written)).toBe('value')
  world.expectSound()
})

test('repeating the request finishes the recovery after the driver was killed', async () => {
  const world = await MassRecoveryFixture.ready(4, 7, 28)
  const system = nodesOf(world.gateway.router.descriptorOf(SYSTEM_RANGE_ID)!)
  // The system range must keep its majority when the driver dies too.
  const outside = (range: Descriptor): number[] => nodesOf(range).filter((id) => !system.includes(id))
  const range = world.initialRanges.find((one) => outside(one).length > 0)!
  const dead = [...new Set([...outside(range), ...nodesOf(range)])].slice(0, 2)
  await world.lose(dead)
  const listed = await world.list()
  expect(listed).not.toEqual([])
  void world.gateway.placement.recoverRanges(listed as readonly ConfirmedRange[])
  await world.clock.run(3_020)
  const driver = world.machines.find(({ node, replicas }) => {
    return node !== undefined && replicas.some((one) => one.isReadyLeader && one.descriptor.rangeId === SYSTEM_RANGE_ID)
  })!
  driver.crash('killed')
  driver.start()
  await world.clock.run(10_000)
  await world.recover(await world.list())
  expect(await world.list()).toEqual([])
  for (const stopped of world.rangesOn(dead, 2)) await world.write(stopped)
  world.expectSound()
})
