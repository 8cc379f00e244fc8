import { Buffer } from 'node:buffer'
import { decodeEtcdValue, ETCD_SPAN, encodeEtcdValue, joinSpans, type Mutation } from '@cordillera/ranges'
import { beforeEach, expect, it } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

const PREFIX = ETCD_SPAN.start
const NEVER = Number.POSITIVE_INFINITY
const value = encodeEtcdValue({ createRevision: 0, writeCount: 1, lease: 0n, value: Buffer.from('v') })
const guard = { inherits: true } as const
let cluster: SimulatedCluster

const settle = <T>(promise: Promise<T>) => cluster.settle(promise, 60_000)
const nodeOf = (i: number) => cluster.machines[i % 3]!.node!
const write = (i: number, keys: readonly string[]) =>
  nodeOf(i).router.transactions.write(
    keys.map((key): Mutation => ({ kind: 'put', key: PREFIX + key, value, guard })),
    NEVER,
  )
const put = (i: number, key: string) =>
  new Promise<number>((resolve, reject) =>
    nodeOf(i).router.put(PREFIX + key, value, NEVER, (error, version) => (error ? reject(error) : resolve(version)), {
      guard,
    }),
  )

beforeEach(async () => {
  cluster = new SimulatedCluster({ seed: 7, runTurns: eventLoopTurns, nodes: 3, ranges: 1, segmentBytes: 4 << 20 })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  const { placement } = nodeOf(0)
  await settle(placement.setSettings({ placementEnabled: false, watchHistoryMs: 10_000 }))
  const { operatorId } = await settle(placement.startOperator({ kind: 'split', rangeId: 2, key: `${PREFIX}m` }))
  expect(await settle(placement.awaitOperator(operatorId, 15_000))).toMatchObject({ state: 'done' })
})

it('a watch sees the final header of each concurrent put and batch', async () => {
  const watch = nodeOf(0).router.watch({ prefixes: [PREFIX], start: 'z', end: null, values: true })
  await settle(watch.started)
  const forms = [(i: number) => put(i, 'z'), (i: number) => write(i, ['y', 'z']), (i: number) => write(i, ['a', 'z'])]
  const versions = await settle(Promise.all(forms.flatMap((form) => Array.from({ length: 20 }, (_, i) => form(i)))))
  versions.sort((a, b) => a - b)
  const seen: object[] = []
  while (seen.length < versions.length)
    for (const item of (await settle(watch.next()))!)
      for (const change of item.events)
        seen.push({ version: item.version, ...decodeEtcdValue(change.value, item.version) })
  expect(seen).toMatchObject(
    versions.map((version, i) => ({ version, createRevision: versions[0], writeCount: i + 1 })),
  )
  watch.close()
})

it('every node counts across pages and ranges', async () => {
  await settle(write(0, ['y', 'z', ...Array.from({ length: 4_100 }, (_, i) => `a${i}`)]))
  for (let i = 0; i < 3; i++) {
    const count = (start: string, end: string) =>
      settle(nodeOf(i).router.count({ start: PREFIX + start, end: PREFIX + end, at: 0 }, () => NEVER))
    expect([await count('', '~'), await count('a1', 'z'), await count('b', 'y'), await count('z', 'a')]).toEqual([
      4_102, 4_100, 0, 0,
    ])
  }
})

it('only the etcd keyspace goes on recording after its last watch', async () => {
  const watch = nodeOf(0).router.watch({ prefixes: [PREFIX, 'other\0'], start: '', end: null, values: false })
  await settle(watch.started)
  watch.close()
  const recorded = () => cluster.machines[0]!.replicas.flatMap(({ state }) => state.metadata.recording?.spans ?? [])
  expect(await cluster.clock.runUntil(() => recorded().length === 3, 5_000)).toBe(true)
  expect(await cluster.clock.runUntil(() => recorded().length < 3, 120_000)).toBe(true)
  expect(joinSpans(recorded())).toEqual([ETCD_SPAN])
})
