import { randomBytes } from 'node:crypto'
import { connect, open } from 'cordillera'
import { expect, test } from 'vitest'
import { eventually } from '../support/eventually.ts'
import { afterTest, newCluster, newNode, scratchDirectory } from '../support/scratch.ts'

const value = randomBytes(12 << 20)
const options = { valueEncoding: 'buffer' }
const largeBatch = (count: number) =>
  Array.from({ length: count }, (_, i) => ({ type: 'put' as const, key: `${'1uA'[i % 3]}-large-${i}`, value }))
/** 320,000 operations with 32 MiB. */
const smallOperations = () =>
  Array.from({ length: 320_000 }, (_, i) => ({ key: `${'1uA'[i % 3]}${1e6 + i}`, value: 'v'.repeat(97) }))

test('a cluster takes large values and batches without an election', async () => {
  const { nodes } = await newCluster({ initialRanges: 3 })
  for (const node of nodes) node.start()
  for (const node of nodes) await node.waitUntilReady(120_000)
  const { url, peerAddress } = nodes[0]!
  const db = connect<string, Buffer>(peerAddress, options)
  afterTest(() => db.close())
  await db.batch(largeBatch(3))
  await expect(db.batch(largeBatch(4))).rejects.toMatchObject({ code: 'BATCH_TOO_LARGE' })
  expect((await fetch(`${url}/v1/kv/put?timeoutMs=60000`, { method: 'PUT', body: value })).status).toBe(204)
  expect((await db.values().all()).map((found) => found.equals(value))).toEqual([true, true, true, true])
  const page = (await nodes[1]!.json('/v1/kv?limit=1&timeoutMs=60000')).entries
  expect(Buffer.from(page[0]!.value!, 'base64url').equals(value)).toBe(true)

  const body = JSON.stringify({ ops: smallOperations().map((operation) => ({ op: 'put', ...operation })) })
  // The list shows term 0 for a range whose leader is too busy to report in time.
  const terms = () =>
    eventually('all leaders report', async () => {
      const all = (await nodes[0]!.json('/v1/admin/ranges')).ranges.map(({ term }) => term)
      return !all.includes(0) && all
    })
  const before = await terms()
  const answer = await fetch(`${url}/v1/batch?timeoutMs=60000`, { method: 'POST', body })
  expect(await answer.json()).toEqual({ version: expect.any(Number) })
  const after = await terms()
  expect((await db.keys().all()).length).toBe(320_004)
  expect(after).toEqual(before)
})

test('a single-node cluster takes larger batches, and passes its data on when it gets peers', async () => {
  const first = await newNode({ name: 'first', flags: [] })
  const db = open<string, Buffer>(first.dataPath, options)
  await db.batch(largeBatch(5))
  await db.close()
  first.start()
  await first.waitUntilReady(120_000)
  const others = await Promise.all(['b', 'c'].map((name) => newNode({ name, flags: ['--join', first.peerAddress] })))
  for (const node of others) node.start()
  const isReplicated = async (): Promise<boolean> => {
    const { ranges } = await first.json('/v1/admin/ranges')
    return ranges.every(({ replicas }) => replicas.filter(({ type }) => type === 'voter').length === 3)
  }
  await expect.poll(isReplicated, { timeout: 180_000, interval: 1_000 }).toBe(true)
  // A write tells the followers that the last change is committed. Until then they need this node.
  expect((await fetch(`${first.url}/v1/kv/absent?timeoutMs=60000`, { method: 'DELETE' })).status).toBe(204)
  await first.kill()
  const client = connect<string, Buffer>(others[0]!.peerAddress, options)
  afterTest(() => client.close())
  expect((await client.values().all()).map((found) => found.equals(value))).toEqual(Array(5).fill(true))
})

test('a standalone node serves other writes during a batch of many operations', async () => {
  const db = open(scratchDirectory(), { keyspace: 'k'.repeat(64) })
  afterTest(() => db.close())
  await db.open()
  let isDone = false
  const batch = db.batch(smallOperations().map((operation) => ({ type: 'put', ...operation }))).finally(() => {
    isDone = true
  })
  let puts = 0
  while (!isDone) await db.put('other', `${puts++}`)
  await batch
  expect(puts).toBeGreaterThan(50)
  expect((await db.keys().all()).length).toBe(320_001)
})
