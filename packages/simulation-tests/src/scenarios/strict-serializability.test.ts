import { Buffer } from 'node:buffer'
import type { CordilleraNode } from '@cordillera/node'
import { type Mutation, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { runSeed } from '../run-seed.js'
import { drawOptions } from '../seed-options.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { WatchFixture } from '../testing/watch-fixture.js'
import { PREFIX } from '../workloads/requests.js'

test('a mix of all calls is strictly serializable', { timeout: 30_000 }, async () => {
  const calm = drawOptions(1, 'calm')
  const options = {
    ...calm,
    ranges: 3,
    faultsMs: 2_000,
    workload: { ...calm.workload, clients: 0 },
    order: { clients: 3 },
  }
  const { violations, order } = await runSeed({ options, runTurns: eventLoopTurns })
  expect(violations).toEqual([])
  expect(order!.racingGets).toBeGreaterThan(50)
})

test('a batch over two ranges never commits after the value in its condition has expired', {
  timeout: 30_000,
}, async () => {
  const world = await WatchFixture.start({ delays: { minMs: 10, maxMs: 10, rareEvery: 1, rareMs: 0 } })
  const client: Pick<CordilleraNode, 'router'> = await world.connect()
  const outcomes = new Set<string>()
  // Some of these values expire between the lock step and the commit.
  for (let ttlMs = 40; ttlMs <= 300; ttlMs += 20) {
    const ifVersion = await world.put(`z${ttlMs}`, 'lease', { ttlMs })
    const mutations: Mutation[] = [
      { kind: 'put', key: `${PREFIX}1${ttlMs}`, value: Buffer.from('v') },
      { kind: 'check', key: `${PREFIX}z${ttlMs}`, guard: { ifVersion } },
    ]
    const outcome = client.router.transactions.write(mutations, world.deadlineMs).then(
      (version) => (version < ifVersion + ttlMs * TIMESTAMPS_PER_MS ? 'in time' : 'too late'),
      (error) => error.code,
    )
    outcomes.add(await world.settle(outcome))
  }
  expect([...outcomes]).toEqual(['VERSION_MISMATCH', 'in time'])
})
