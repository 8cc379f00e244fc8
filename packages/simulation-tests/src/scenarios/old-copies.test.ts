import { expect, it } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'

async function restartAll(world: WatchFixture, restart: (index: number) => void): Promise<void> {
  for (const machine of world.cluster.machines) machine.crash('killed')
  await world.pass(5_000)
  for (const index of world.cluster.machines.keys()) restart(index)
  await world.until(() => world.cluster.machines.every(({ node }) => node?.isReady()))
}

it.each([1, 3])('notices that old copies have replaced all %i data directories', async (nodes) => {
  const world = await WatchFixture.start({ nodes })
  const { machines } = world.cluster
  const client = await world.connect()
  const mirror = await world.watch({ initial: true }, client)
  const before = await world.put('a', 'old')
  const images = machines.map((machine) => machine.image())
  await restartAll(world, (i) => machines[i]!.start())
  const lost = await world.put('a', 'lost')
  expect(await world.synced(mirror)).toEqual(['put a=old', 'put a=lost'])

  await restartAll(world, (i) => machines[i]!.restore(images[i]!))
  await world.until(() => mirror.error !== undefined)
  expect(mirror.error).toMatchObject({ code: 'CLOSED', message: expect.stringMatching(/back in time.*connect again/) })
  // The evidence outlives another restart.
  await world.put('b', 'new')
  await restartAll(world, (i) => machines[i]!.restore(machines[i]!.image()))
  const gateway = await world.connect()
  expect(await world.synced(await world.watch({ since: before }, gateway))).toEqual(['put b=new'])
  await expect(world.open({ since: lost }, gateway)).rejects.toMatchObject({ code: 'COMPACTED' })
  const resumed = await world.watch({ since: lost, initial: true })
  expect(await world.synced(resumed)).toEqual(['put a=old', 'put b=new'])
  expect(resumed.items[0]).toMatchObject({ reset: true })
})

it('a client outlives one node that goes back in time', async () => {
  const world = await WatchFixture.start()
  const watcher = await world.watch({}, await world.connect())
  const machine = world.cluster.machines[2]!
  const image = machine.image()
  await world.put('a', '1')
  await world.pass(2_000)
  machine.restore(image)
  await world.pass(5_000)
  await world.put('a', '2')
  expect(await world.synced(watcher)).toEqual(['put a=1', 'put a=2'])
})
