import { createHash } from 'node:crypto'
import { BackgroundTimeBudget, SeededRandom } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import type { NodeContext } from './node-context.js'
import { ReplicaHasher } from './replica-hasher.js'

const KEYS = ['a', 'b', 'c']

/** Each key is one page, which the store refuses until the time that `readableAtMs` returns. */
function setUp(readableAtMs: (rangeId: number, page: number) => number) {
  const clock = new ManualClock()
  const replica = { replicaId: 1, descriptor: { start: '', end: null }, state: { appliedIndex: 7 } }
  const execute = ({ rangeId, start }: { rangeId: number; start: string }, reply: (answer: object) => void): void => {
    const page = KEYS.findIndex((key) => key >= start)
    const entries = [{ key: KEYS[page], version: 1, value: Uint8Array.of(page) }]
    if (clock.now() < readableAtMs(rangeId, page)) reply({ kind: 'refused', reason: 'overloaded' })
    else reply({ kind: 'scanned', entries, more: page < KEYS.length - 1 })
  }
  const hasher = new ReplicaHasher({
    random: new SeededRandom(1),
    clock,
    sha256: () => createHash('sha256'),
    replicas: { replica: () => replica, execute },
    stateStore: { background: new BackgroundTimeBudget(clock) },
  } as unknown as NodeContext)
  const hash = (rangeId: number) => hasher.hash({ rangeId, replicaId: 1, version: 1, at: 5 })
  return { clock, hash }
}

function hashWhileBusy(busyMs: number) {
  const { clock, hash } = setUp(() => busyMs)
  return clock.run(hash(2))
}

it('waits for a store that refuses scans, but not for ever', async () => {
  expect(await hashWhileBusy(10_000)).toMatchObject({ appliedIndex: 7 })
  await expect(hashWhileBusy(Infinity)).rejects.toMatchObject({ code: 'UNAVAILABLE' })
})

it('hashes other ranges while one waits, and then continues where that one stopped', async () => {
  const { clock, hash } = setUp((rangeId, page) => (rangeId === 2 ? page * 40_000 : 0))
  const timed = async (rangeId: number) => ({ result: await hash(rangeId), atMs: clock.now() })
  const [blocked, other] = await clock.run(Promise.all([timed(2), timed(3)]))
  expect(other.atMs).toBeLessThan(2_000)
  expect(blocked.atMs).toBeGreaterThanOrEqual(80_000)
  expect(blocked.result).toEqual(other.result)
})
