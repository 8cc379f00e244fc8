import { isFrozen } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { PREFIX } from '../workloads/requests.js'

test('a frozen replica makes room once the range that absorbed it has merged away too', async () => {
  const world = await WatchFixture.start({ ranges: 1, limits: { retainedEntriesMax: 2, stateFlushMs: 300 } })
  const split = (key: string) => world.operate({ kind: 'split', rangeId: world.rangeOf(key), key: PREFIX + key })
  await split('c')
  await split('b')
  await world.put('c', 'before')
  const { machines } = world.cluster
  const leaders = ['a', 'b', 'c'].map((key) => world.leaderOf(key))
  const late = machines.findLast((machine) => !leaders.includes(machine))!
  const [first, second, third] = ['a', 'b', 'c'].map((key) => world.rangeOf(key))

  // The node stops between the freeze and the entry that merges.
  const { operatorId } = await world.settle(world.node.placement.startOperator({ kind: 'merge', rangeId: second! }))
  await world.until(() => machines.every((machine) => isFrozen(world.replicaOf(machine, 'c')!.descriptor)))
  const { log } = world.replicaOf(leaders[1]!, 'b')!
  const frozenAt = log.lastIndex
  await world.until(() => log.lastIndex > frozenAt)
  late.crash('power-lost')
  await world.settle(world.node.placement.awaitOperator(operatorId, 30_000))
  await split('c')
  for (let i = 0; i < 10; i++) await world.put('b', `${i}`).then(() => world.pass(1_000))

  // Its snapshot of the second range is from after the split, and leaves the frozen replica alone.
  late.start()
  await world.until(() => late.node?.metrics().snapshots_installed_total === 1)
  await world.operate({ kind: 'merge', rangeId: first! })
  await world.until(() => world.replicaOf(late, 'b')?.descriptor.rangeId === first)
  expect(world.replicaOf(late, 'c')!.descriptor).toMatchObject({ rangeId: third, merge: { kind: 'frozen' } })

  await world.until(() => world.replicaOf(late, 'c')?.descriptor.rangeId === world.rangeOf('c'))
  expect(world.cluster.failures).toEqual([])
})
