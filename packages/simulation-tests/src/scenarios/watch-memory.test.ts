import { expect, it } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'

async function start() {
  const world = await WatchFixture.start({ nodes: 1, budgetBytes: 2 << 20 })
  const budget = world.cluster.machines[0]!.budget!
  return { world, budget, pool: budget.pool('watch-feeds') }
}

it.each([
  ['short', '', 150],
  ['long', '\x01'.repeat(400), 90],
])('closed watches with %s bounds use up only the quota of their client, for a while', async (_, fill, fitting) => {
  const { world, pool } = await start()
  const [greedy, other] = [await world.connect(), await world.connect()]
  const open = (i: number, client = greedy) => world.open({ start: `${i}${fill}`, end: `${i}${fill}z` }, client)
  const openAndClose = async (from: number, to: number): Promise<void> => {
    for (let i = from; i < to; i++) (await open(i)).watch.close()
  }
  await openAndClose(0, fitting)
  await expect(openAndClose(fitting, fitting + 20)).rejects.toMatchObject({ code: 'OVERLOADED' })
  await open(1_000, other)
  await world.until(() => pool.bytes === 0)
  await open(1_001)
})

it('charges a shared feed once, and to a user who still reads it', async () => {
  const { world, pool } = await start()
  const first = await world.watch({ user: 'first' })
  await world.watch({ user: 'second' })
  await world.pass(30_000)
  expect([...pool.users.keys()]).toEqual(['first'])
  first.watch.close()
  await world.pass(30_000)
  expect([...pool.users.keys()]).toEqual(['second'])
})

it('delays a new watch while other calls use up the budget', async () => {
  const { world, budget, pool } = await start()
  const others = budget.pool('http').open('other')
  others.charge(budget.bytesMax)
  const watch = world.node.router.watch({ prefixes: ['default\0'], start: '', end: null, values: true })
  await world.pass(3_000)
  expect([watch.version, pool.bytes]).toEqual([0, 0])
  others.close()
  expect(await world.settle(watch.started)).toBeGreaterThan(0)
})
