import { Buffer } from 'node:buffer'
import { keyspaceSpan, type Mutation, type TransactionTable, VALUE_BYTES_MAX } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { put } from '../workloads/requests.js'

const span = keyspaceSpan('default')
const value = Buffer.alloc(60_000, 'v')
/** Six parts, each with keys in both ranges. */
const batch = Array.from(
  { length: 100 },
  (_, i): Mutation => ({ kind: 'put', key: `${span.start}${'1u'[i % 2]}${i}`, value }),
)
const keys = batch.map(({ key }) => key).sort()

async function start(nodes = 3, valueBytesMax = Number.POSITIVE_INFINITY) {
  const limits = { stateFlushBytes: 2 << 20, valueBytesMax }
  const cluster = new SimulatedCluster({
    seed: 5,
    nodes,
    runTurns: eventLoopTurns,
    ranges: 2,
    segmentBytes: 16 << 20,
    limits,
  })
  const { clock, machines } = cluster
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  const tables = (): TransactionTable[] =>
    machines
      .filter(({ node }) => node !== undefined)
      .flatMap(({ replicas }) => replicas.map(({ state }) => state.metadata.transactions))
  const scan = (limit = 1_000, reverse = false) => {
    const plan = { ...span, reverse, limit, bytesMax: 1 << 20, values: false, at: 0 }
    return cluster.settle(machines[0]!.node!.router.scan(plan, clock.now() + 20_000), 20_000)
  }
  const coordinator = machines.at(-1)!
  const write = (mutations: Mutation[]) => coordinator.node!.router.transactions.write(mutations, clock.now() + 5_000)
  return { cluster, clock, coordinator, tables, scan, write }
}

test.for([
  ['pending', []],
  ['committed', keys],
] as const)('a batch in parts is atomic if its coordinator dies while it is %s', async ([state, expected]) => {
  const { cluster, clock, coordinator, tables, scan, write } = await start()
  write(batch).catch(() => {})
  const isReached = (table: TransactionTable): boolean =>
    [...table.records()].some((record) => record.state === state && record.secondaryKeys.length > 50)
  expect(await clock.runUntil(() => tables().some(isReached), 20_000)).toBe(true)
  coordinator.crash('killed')
  expect((await scan(3, true)).entries.map(({ key }) => key)).toEqual(expected.slice(-3).reverse())
  expect((await scan(55)).entries.map(({ key }) => key)).toEqual(expected.slice(0, 55))
  expect(await clock.runUntil(() => tables().every(({ isEmpty }) => isEmpty), 20_000)).toBe(true)
  expect((await scan()).entries.map(({ key }) => key)).toEqual(expected)
  expect(cluster.failures).toEqual([])
})

test('a restarted node frees the keys of its own interrupted batch without waiting', async () => {
  const { cluster, clock, coordinator, tables, scan, write } = await start(1)
  write(batch).catch(() => {})
  expect(await clock.runUntil(() => tables().some(({ bytes }) => bytes > 2 << 20), 20_000)).toBe(true)
  coordinator.crash('killed')
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  expect(await clock.runUntil(() => tables().every(({ isEmpty }) => isEmpty), 2_500)).toBe(true)
  expect((await scan()).entries).toEqual([])
})

test('a failed condition in the last part undoes all parts, and a retry has one version', async () => {
  const { cluster, scan, write } = await start()
  const key = `${span.start}u-last`
  const refused = write([...batch, { kind: 'delete', key, guard: { ifVersion: 1 } }])
  await expect(cluster.settle(refused, 20_000)).rejects.toMatchObject({ code: 'VERSION_MISMATCH' })
  expect((await scan()).entries).toEqual([])
  const version = await cluster.settle(
    write([...batch, { kind: 'put', key, value: Buffer.alloc(VALUE_BYTES_MAX) }]),
    20_000,
  )
  expect((await scan()).entries.map((entry) => entry.version)).toEqual(Array(101).fill(version))
  expect(cluster.failures).toEqual([])
})

test('a small node refuses a large value, and writes its neighbours', { timeout: 60_000 }, async () => {
  const { cluster, clock, coordinator, scan, write } = await start(3, value.length)
  const outcomeOf = (writing: Promise<unknown>) =>
    writing.then(
      () => 'written',
      (error) => error.code,
    )
  const putOf = (key: string, bytes: number) =>
    outcomeOf(put(coordinator.node!, span.start + key, 'v'.repeat(bytes), clock.now() + 5_000, {}))
  const large: Mutation = { kind: 'put', key: `${span.start}1large`, value: Buffer.alloc(value.length + 1) }
  const all = Promise.all([
    putOf('a', value.length),
    putOf('b', value.length + 1),
    outcomeOf(write([large, batch[0]!])),
    outcomeOf(write([large, batch[1]!])),
  ])
  expect(await cluster.settle(all, 10_000)).toEqual(['written', ...new Array(3).fill('VALUE_TOO_LARGE')])
  expect((await scan()).entries.map(({ key }) => key)).toEqual([`${span.start}a`])
})
