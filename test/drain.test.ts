import { expect, test } from 'vitest'
import type { NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { expectValues } from './support/expect-values.ts'
import { put, send } from './support/http-client.ts'
import { prefixInRange } from './support/range-keys.ts'
import { startCluster } from './support/scratch.ts'
import { sized } from './support/sized.ts'

/** On SIGTERM or SIGINT, a node transfers its leaderships and exits with 0. */
const CLEAN_EXIT = { code: 0, signal: null }

const asOwnValues = (keys: readonly string[]) => keys.map((key) => [key, key] as const)

test('a draining node transfers its leaderships without failing writes', async () => {
  const cluster = await startCluster()
  const [leaving, ...staying] = cluster.nodes
  const leavingId = await leaving!.nodeId()
  await eventually('the node leads a range', async () => (await leadersOf(staying[0]!)).includes(leavingId))

  const acknowledged: string[] = []
  let longestMs = 0
  let isStopped = false
  const failures: unknown[] = []
  const writers = staying.map(async ({ url }, writer) => {
    for (let i = 0; !isStopped; i++) {
      const key = `${prefixInRange(i)}-${writer}-${i}`
      const startMs = performance.now()
      await put(url, key, key).then(
        () => acknowledged.push(key),
        (error) => failures.push(error),
      )
      longestMs = Math.max(longestMs, performance.now() - startMs)
    }
  })
  await eventually('some writes', () => acknowledged.length > sized(100, 500))
  expect(await leaving!.stop()).toEqual(CLEAN_EXIT)
  const leaders = await leadersOf(staying[0]!)
  const written = acknowledged.length
  await eventually('more writes', () => acknowledged.length > written + sized(100, 500))
  isStopped = true
  await Promise.all(writers)

  expect(failures).toEqual([])
  // Without a transfer, these ranges would have no leader for a whole election timeout.
  expect(leaders).not.toContain(leavingId)
  expect(leaders).not.toContain(null)
  console.log(`no write failed while a node drained; the longest took ${longestMs.toFixed(0)} ms`)

  leaving!.start()
  await leaving!.waitUntilReady()
  await expectValues([leaving!.url], asOwnValues(acknowledged))
})

test.each(sized<NodeJS.Signals[]>(['SIGINT'], ['SIGTERM', 'SIGINT']))(
  '%s to all nodes at once loses nothing',
  async (signal) => {
    const cluster = await startCluster()
    const keys = Array.from({ length: 200 }, (_, i) => `${prefixInRange(i)}-${i}`)
    await Promise.all(keys.map((key, i) => put(cluster.nodes[i % 3]!.url, key, key)))
    expect(await Promise.all(cluster.nodes.map((node) => node.end(signal)))).toEqual([
      CLEAN_EXIT,
      CLEAN_EXIT,
      CLEAN_EXIT,
    ])
    await cluster.start()
    await expectValues([cluster.nodes[0]!.url], asOwnValues(keys))
  },
)

test('a single node under load exits with 0 and keeps all acknowledged writes', async () => {
  const cluster = await startCluster({ nodes: 1 })
  const [node] = cluster.nodes
  const acknowledged: string[] = []
  const writers = Array.from({ length: 8 }, async (_, writer) => {
    for (let i = 0; ; i++) {
      const key = `${prefixInRange(i)}-${writer}-${i}`
      const answer = await send(node!.url, `/v1/kv/${key}`, { method: 'PUT', body: key }).catch(() => undefined)
      if (answer?.status !== 204) return
      acknowledged.push(key)
    }
  })
  await eventually('500 writes', () => acknowledged.length > 500)
  expect(await node!.stop()).toEqual(CLEAN_EXIT)
  await Promise.all(writers)
  await cluster.start()
  await expectValues([node!.url], asOwnValues(acknowledged))
})

async function leadersOf(node: NodeProcess): Promise<(number | null)[]> {
  const { ranges } = await node.json('/v1/admin/ranges?limit=1000')
  return ranges.map(({ leader }) => leader)
}
