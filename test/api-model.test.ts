import { connect, open } from 'cordillera'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { compareWithModel, programs, type Target } from './support/api-model.ts'
import { inRealTime } from './support/lifecycle-model.ts'
import { closedAfterTest, scratchDirectory, startCluster, startOwner } from './support/scratch.ts'
import { sized } from './support/sized.ts'

/** Every way to reach a database must behave like the same naive model; see `api-model.ts`. */

/** `npm run nightly` draws other programs, and more of them. */
const SCALE = process.env.CORDILLERA_SEED === 'random' ? 10 : 1
const TIMEOUT_MS = 180_000 * SCALE

function compare(target: Target, runs: number): Promise<void> {
  const property = fc.property(programs, (program) => compareWithModel(target, program))
  // The time limit ends the shrinking of a failed program, so that the test can still print it.
  const limit = fc.interruptAfterTimeLimit(TIMEOUT_MS * 0.8, { failOnInterrupt: true })
  return fc.assert(property, { numRuns: runs * SCALE, plugins: [limit] })
}

test('open() agrees with the model', { timeout: TIMEOUT_MS }, async () => {
  await compare({ db: closedAfterTest(open(scratchDirectory(), { keyspace: 'model' })) }, sized(40, 100))
})

test('a database in memory agrees with the model', { timeout: TIMEOUT_MS }, async () => {
  await compare({ db: closedAfterTest(open(':memory:')) }, sized(10, 30))
})

test('a sharer agrees with the model', { timeout: TIMEOUT_MS }, async () => {
  await compare({ db: closedAfterTest(open(await startOwner())) }, sized(15, 40))
})

test('connect() agrees with the model while ranges split and merge', { timeout: TIMEOUT_MS }, async () => {
  const { nodes } = await startCluster({ initialRanges: 1 })
  const gateway = nodes[0]!
  const done = { split: 0, merge: 0 }
  const reshape: Target['reshape'] = async (kind, storedKey) => {
    const key = storedKey.toString()
    const { ranges } = await gateway.json(`/v1/admin/ranges?${new URLSearchParams({ key })}`)
    const body = JSON.stringify(kind === 'split' ? { key } : {})
    // A range may have no right neighbour.
    const answer = await gateway.fetch(`/v1/admin/ranges/${ranges[0]!.rangeId}/${kind}?wait=true`, {
      method: 'POST',
      body,
    })
    if (((await answer.json()) as { operator?: { state: string } }).operator?.state !== 'done') return
    if (kind === 'merge' || ranges[0]!.start !== key) done[kind]++
  }
  await compare({ db: closedAfterTest(connect(gateway.peerAddress)), reshape }, sized(15, 30))
  expect(done.split).toBeGreaterThan(0)
  expect(done.merge).toBeGreaterThan(0)
})

/** The other databases, and many more outages, are in `api-lifecycle.test.ts`. */
test('connect() tells the truth while it aborts and closes, and its node restarts', {
  timeout: TIMEOUT_MS,
}, async () => {
  const { nodes } = await startCluster({ nodes: 1 })
  const node = nodes[0]!
  const outages = [
    {
      name: 'the node is killed',
      begin: () => node.kill(),
      end: async () => {
        await node.start()
        await node.waitUntilReady()
      },
    },
  ]
  await inRealTime(2 * SCALE, () => ({ create: () => connect(node.peerAddress), outages, givesUp: 'after an outage' }))
})
