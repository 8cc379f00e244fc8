import type { SimulatedNode } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { PREFIX, put } from '../workloads/requests.js'

const RANGES = 5

class PreferredLeadersFixture extends SimulatedCluster {
  /** Each letter is a machine in that zone. The first one bootstraps the cluster. */
  static async ready(zones: string): Promise<PreferredLeadersFixture> {
    const world = new PreferredLeadersFixture({
      seed: 1,
      runTurns: eventLoopTurns,
      nodes: zones.length,
      ranges: RANGES - 1,
    })
    for (const [at, machine] of world.machines.entries()) machine.locality = `zone=${zones[at]}`
    world.startAll()
    expect(await world.clock.runUntil(() => world.isReady(), 60_000)).toBe(true)
    await world.clock.run(10_000)
    return world
  }

  get admin() {
    return this.nodes()[0]!
  }

  resultOf<T>(call: Promise<T>): Promise<T> {
    return this.settle(call, 30_000)
  }

  zone(name: string): SimulatedNode[] {
    return this.machines.filter(({ locality }) => locality === `zone=${name}`)
  }

  leadersIn(name: string): number {
    const running = this.zone(name).filter(({ node }) => node !== undefined)
    return running.flatMap(({ replicas }) => replicas).filter(({ core }) => core.role === 'leader').length
  }

  async expectAllIn(name: string, withinMs: number): Promise<void> {
    expect(await this.clock.runUntil(() => this.leadersIn(name) === RANGES, withinMs)).toBe(true)
  }
}

test('leaders leave a preferred zone that is killed, return to it, and then rest', async () => {
  const world = await PreferredLeadersFixture.ready('cbacba')
  await world.resultOf(world.admin.placement.setSettings({ leadersIn: 'zone=a zone=b' }))
  await world.expectAllIn('a', 15_000)

  for (const machine of world.zone('a')) machine.crash('killed')
  await world.resultOf(put(world.admin, `${PREFIX}key`, 'value', world.clock.now() + 5_000, {}))
  await world.expectAllIn('b', 20_000)

  for (const machine of world.zone('a')) machine.start()
  await world.expectAllIn('a', 20_000)
  await world.clock.run(30_000)
  const operators = () => world.resultOf(world.admin.placement.operators())
  const before = await operators()
  expect(await world.clock.runUntil(() => world.leadersIn('a') < RANGES, 30_000)).toBe(false)
  expect(await operators()).toEqual(before)
})

test('a preferred node in a crash loop gets no leaders, although its crashes end the driver', async () => {
  const world = await PreferredLeadersFixture.ready('cba')
  await world.resultOf(world.admin.placement.setSettings({ leadersIn: 'zone=a' }))
  await world.expectAllIn('a', 15_000)
  const [near] = world.zone('a')
  const hasLed: boolean[] = []
  for (let crashes = 0; crashes < 4; crashes++) {
    near!.crash('killed')
    await world.clock.run(5_000)
    near!.start()
    await world.clock.run(15_000)
    hasLed.push(world.leadersIn('a') > 0)
  }
  expect(hasLed).toEqual([true, false, false, false])
  await world.expectAllIn('a', 30_000)
})

test('a malformed value is refused, and a plan reports one that matches no node', async () => {
  const world = await PreferredLeadersFixture.ready('cba')
  const { placement, health } = world.admin
  const plan = (leadersIn: string) => world.resultOf(health.rebalances.plan({ set: { leadersIn } }))
  const refusal = { code: 'BAD_REQUEST', message: expect.stringContaining('zone=a zone=b') }
  await expect(world.resultOf(placement.setSettings({ leadersIn: 'a' }))).rejects.toMatchObject(refusal)
  await expect(plan('zone=a,zone=b')).rejects.toMatchObject(refusal)
  expect((await plan('zone=a')).nodes.find(({ locality }) => locality === 'zone=a')?.target.leaders).toBe(RANGES)
  expect((await plan('zone=x')).blockers).toMatchObject([{ code: 'no-preferred-node' }])
})
