import { createHash } from 'node:crypto'
import { BackgroundTimeBudget, ManualClock, SeededRandom } from '@cordillera/base'
import { expect, it } from 'vitest'
import type { NodeContext } from './node-context.js'
import { ReplicaHasher } from './replica-hasher.js'

function hashWhileBusy(busyMs: number) {
  const clock = new ManualClock()
  const replica = { replicaId: 1, descriptor: { start: '', end: null }, state: { appliedIndex: 7 } }
  const execute = (_: unknown, reply: (answer: object) => void): void =>
    reply(clock.now() < busyMs ? { kind: 'refused', reason: 'overloaded' } : { kind: 'scanned', entries: [] })
  const hasher = new ReplicaHasher({
    random: new SeededRandom(1),
    clock,
    sha256: () => createHash('sha256'),
    replicas: { replica: () => replica, execute },
    stateStore: { background: new BackgroundTimeBudget(clock) },
  } as unknown as NodeContext)
  return clock.run(hasher.hash({ rangeId: 2, replicaId: 1, version: 1, at: 5, isVerified: false }))
}

it('waits for a store that refuses scans, but not for ever', async () => {
  expect(await hashWhileBusy(10_000)).toMatchObject({ appliedIndex: 7 })
  await expect(hashWhileBusy(Infinity)).rejects.toMatchObject({ code: 'UNAVAILABLE' })
})
