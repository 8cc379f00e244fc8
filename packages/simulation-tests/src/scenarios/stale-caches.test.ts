import { expect, test } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { PREFIX } from '../workloads/requests.js'
import { FIRST_REQUESTS, StaleRoutingWorkload } from '../workloads/stale-routing-workload.js'

test.for([
  ['at the same key', ['U']],
  ['before it', ['5']],
  ['at many keys', ['y', 'u', 'p', 'k', 'f', 'a', 'U', 'P', 'K', 'F', 'A', '5']],
] as const)('every request recovers after a merge and a split %s', { timeout: 60_000 }, async ([, keys]) => {
  const world = await WatchFixture.start({ ranges: 1, nodes: 4 })
  const rangeId = world.rangeOf('1')
  await world.operate({ kind: 'split', rangeId, key: `${PREFIX}U` })
  const sleepers = new StaleRoutingWorkload(world.cluster)
  await world.settle(sleepers.connect(FIRST_REQUESTS))
  await world.operate({ kind: 'merge', rangeId })
  for (const key of keys) await world.operate({ kind: 'split', rangeId, key: PREFIX + key })
  await world.settle(sleepers.check(5_000))
  expect([...sleepers.violations, ...world.cluster.failures]).toEqual([])
})
