import type { Info, OperatorAnswerSchema, OperatorsSchema, RangeInfo, RangesPage } from '@cordillera/api'
import { keyAtFraction } from '@cordillera/ranges'
import { checkLinearizable } from '@cordillera/simulation-tests'
import { expect, test } from 'vitest'
import type { LocalCluster, NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { expectValues } from './support/expect-values.ts'
import { RecordedClients } from './support/recorded-clients.ts'
import { afterTest, startCluster } from './support/scratch.ts'
import { sized } from './support/sized.ts'

/** Splits, merges and leader transfers under load. The history must stay linearizable. */
type OperatorAnswer = Info<typeof OperatorAnswerSchema>

async function ranges(url: string): Promise<RangeInfo[]> {
  const answer = await fetch(`${url}/v1/admin/ranges?limit=1000`)
  const { ranges: all } = (await answer.json()) as RangesPage
  return all.filter(({ rangeId }) => rangeId !== 1)
}

async function command(url: string, rangeId: number, name: string, body?: object): Promise<OperatorAnswer['operator']> {
  const init = { method: 'POST', ...(body && { body: JSON.stringify(body) }) }
  const answer = await fetch(`${url}/v1/admin/ranges/${rangeId}/${name}?wait=true&timeoutMs=30000`, init)
  const text = await answer.text()
  expect(answer.status, text).toBe(200)
  return (JSON.parse(text) as OperatorAnswer).operator
}

/** The midpoints of the 16 initial ranges. */
const SPLIT_KEYS = Array.from({ length: 16 }, (_, i) => keyAtFraction((i + 0.5) / 16))

async function split(url: string, key: string): Promise<void> {
  const holder = (await ranges(url)).filter(({ start }) => start <= key).at(-1)!
  expect(await command(url, holder.rangeId, 'split', { key })).toMatchObject({ state: 'done' })
}

async function merge(url: string, key: string): Promise<void> {
  const all = await ranges(url)
  const left = all[all.findIndex(({ start }) => start === key) - 1]!
  expect(await command(url, left.rangeId, 'merge')).toMatchObject({ state: 'done' })
}

function urlsOf(cluster: LocalCluster): string[] {
  return cluster.nodes.map(({ url }) => url)
}

test('no request fails while ranges split, change leaders and merge', async () => {
  const cluster = await startCluster()
  const urls = urlsOf(cluster)
  const clients = new RecordedClients(cluster)
  afterTest(() => clients.stop().catch(() => {}))
  clients.start()
  const keys = SPLIT_KEYS.slice(0, sized(6, 16))
  for (const [i, key] of keys.entries()) await split(urls[i % 3]!, key)
  const halves = await ranges(urls[0]!)
  expect(halves).toHaveLength(16 + keys.length)
  for (const { rangeId, leader, replicas } of halves.slice(0, keys.length / 2)) {
    const node = replicas.find(({ nodeId }) => nodeId !== leader)!.nodeId
    expect(await command(urls[1]!, rangeId, 'transfer-leader', { node })).toMatchObject({ state: 'done' })
  }
  for (const [i, key] of keys.entries()) await merge(urls[i % 3]!, key)
  expect(await ranges(urls[2]!)).toHaveLength(16)
  await clients.stop()
  expect([clients.unknownWrites, clients.unserved]).toEqual([0, []])
  for (const { url } of cluster.nodes) for (const key of clients.keys) await clients.readBack(url, key)
  await expectValues([urls[0]!], clients.kept)
  console.log(`${clients.history.length} operations, ${clients.kept.size} keys kept`)
  expect(checkLinearizable(clients.history)).toEqual({ ok: true })
})

test('running operators end after kill -9 of the placement driver, and new ones work', {
  tags: 'nightly',
}, async () => {
  const cluster = await startCluster()
  const clients = new RecordedClients(cluster, { timeoutMs: 2_000 })
  afterTest(() => clients.stop().catch(() => {}))
  clients.start()
  for (const key of SPLIT_KEYS.slice(0, 4)) await split(cluster.nodes[0]!.url, key)
  const driver = await driverOf(cluster)
  const others = cluster.nodes.filter((node) => node !== driver)
  const [one] = others as [NodeProcess]
  // Start operators without waiting for them to finish.
  const begun = SPLIT_KEYS.slice(4, 8).map(async (key) => {
    const holder = (await ranges(one.url)).filter(({ start }) => start <= key).at(-1)!
    await fetch(`${one.url}/v1/admin/ranges/${holder.rangeId}/split`, { method: 'POST', body: JSON.stringify({ key }) })
  })
  const merged = SPLIT_KEYS.slice(0, 4).map(async (key) => {
    const all = await ranges(one.url)
    const left = all[all.findIndex(({ start }) => start === key) - 1]!
    await fetch(`${one.url}/v1/admin/ranges/${left.rangeId}/merge`, { method: 'POST' })
  })
  await Promise.race([...begun, ...merged])
  await driver.kill()
  const killedAt = performance.now()
  await Promise.allSettled([...begun, ...merged])
  // The new driver can finish the splits. Merges need every replica, so they wait for the restart.
  await eventually('every split has ended', async () => expect(await running(one.url, 'split')).toEqual([]), 60_000)
  console.log(`all splits ended ${((performance.now() - killedAt) / 1_000).toFixed(1)} s after the kill`)
  driver.start()
  await driver.waitUntilReady()
  await eventually('every merge has ended', async () => expect(await running(one.url, 'merge')).toEqual([]), 60_000)
  await split(one.url, 'f4')
  await merge(one.url, 'f4')
  await clients.stop()
  for (const { url } of cluster.nodes) for (const key of clients.keys) await clients.readBack(url, key)
  await expectValues([one.url], clients.kept)
  expect(checkLinearizable(clients.history)).toEqual({ ok: true })
})

/** Ignores the operators that placement starts on its own. */
async function running(url: string, kind: string): Promise<object[]> {
  const answer = await fetch(`${url}/v1/admin/operators`)
  expect(answer.status).toBe(200)
  const { operators } = (await answer.json()) as Info<typeof OperatorsSchema>
  return operators.filter((one) => one.reason === 'by command' && one.state === 'running' && one.kind === kind)
}

/** The node that leads the system range. */
async function driverOf({ nodes }: LocalCluster): Promise<NodeProcess> {
  const ids = await Promise.all(nodes.map((node) => node.nodeId()))
  return eventually('a leader of the system range', async () => {
    const [system] = (await nodes[0]!.json('/v1/admin/ranges/1')).ranges
    return nodes[ids.indexOf(system!.leader!)]
  })
}
