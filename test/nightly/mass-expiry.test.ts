import { connect } from 'cordillera'
import { expect, test } from 'vitest'
import { eventually } from '../support/eventually.ts'
import { afterTest, startCluster } from '../support/scratch.ts'

const KEYS = 100_000
const BATCH = 1_000

test('100,000 keys end at once, and a holder keeps its lock while they are deleted', async () => {
  const { nodes } = await startCluster({ initialRanges: 4 })
  const db = connect(nodes.map((node) => node.peerAddress))
  afterTest(() => db.close())
  const expiresAt = Date.now() + 30_000
  for (let from = 0; from < KEYS; from += BATCH) {
    const keys = Array.from({ length: BATCH }, (_, i) => `${i % 2 === 0 ? 'watched' : 'other'}/${from + i}`)
    await db.batch(keys.map((key) => ({ type: 'put', key, value: 'up', expiresAt })))
  }
  const watch = db.watch({ prefix: 'watched/' })
  await watch.started
  const expired = new Set<string>()
  const watching = (async () => {
    for await (const { events } of watch) for (const { type, key } of events) if (type === 'expire') expired.add(key)
  })()
  const lock = await db.session().lock('job')
  expect(await db.has('watched/0'), 'the keys are loaded before they end').toBe(true)

  await eventually('the first key ends', async () => !(await db.has('watched/0')), 60_000)
  expect(await db.keys().all()).toEqual([])
  const deletesOfNodes = async (): Promise<number> => {
    const all = await Promise.all(nodes.map((node) => node.metrics()))
    return all.reduce((sum, metrics) => sum + metrics.get('cordillera_router_writes_total')!, 0)
  }
  const isDeleted = async (): Promise<boolean> => {
    await db.add('turns', 1, { while: lock })
    return expired.size === KEYS / 2 && (await deletesOfNodes()) >= KEYS
  }
  await eventually('all keys are deleted', isDeleted, 180_000)
  lock.check()
  await watch.close()
  await watching
})
