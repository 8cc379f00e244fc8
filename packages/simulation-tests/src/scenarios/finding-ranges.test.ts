import { promised } from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { SimulatedNode } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { PREFIX } from '../workloads/requests.js'

const KEYS = [...'zyxwvutsrqponmlk']

test('a node finds all ranges after it joins or restarts, even without the system range', async () => {
  const world = await WatchFixture.start({ nodes: 5, late: 1, ranges: 1 })
  const { machines, clock, failures } = world.cluster
  const gateway = machines.at(-1)!
  for (const key of KEYS) await world.operate({ kind: 'split', rangeId: world.rangeOf(key), key: PREFIX + key })

  const expectAllRangesWhenReady = async (): Promise<void> => {
    await world.until(() => gateway.node !== undefined && gateway.node.whyUnready() === undefined)
    expect([...gateway.node!.router.descriptors()]).toHaveLength(2 + KEYS.length)
  }
  const restart = async (some: readonly SimulatedNode[]): Promise<void> => {
    for (const machine of some) machine.crash('killed')
    await world.pass(100)
    for (const machine of some) machine.start()
  }
  gateway.start()
  await expectAllRangesWhenReady()
  await restart(machines)
  await expectAllRangesWhenReady()

  // The system range loses three of five replicas, and the other ranges lose one of three.
  const system = machines.filter(({ descriptors }) => descriptors.some(({ rangeId }) => rangeId === SYSTEM_RANGE_ID))
  const holdsKeys = (machine: SimulatedNode) => Number(world.replicaOf(machine, 'z') !== undefined)
  for (const machine of system.sort((a, b) => holdsKeys(a) - holdsKeys(b)).slice(0, 3)) machine.crash('killed')
  await world.until(() => KEYS.every((key) => world.leaderOf(key) !== undefined))
  await restart([gateway])
  await world.until(() => gateway.node?.metrics().peer_links_up === 2)
  const { router } = gateway.node!
  await world.settle(
    Promise.all(KEYS.map((key) => promised((done) => router.get(PREFIX + key, clock.now() + 500, done)))),
  )
  expect(failures).toEqual([])
})
