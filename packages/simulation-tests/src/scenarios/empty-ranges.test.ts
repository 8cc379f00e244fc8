import { promised } from '@cordillera/base'
import { keyAtFraction, type ScanPlan, spanContains } from '@cordillera/ranges'
import { VirtualCluster } from '@cordillera/simulator'
import { beforeAll, expect, test, vi } from 'vitest'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { FULL_SCAN, PREFIX } from '../workloads/requests.js'

const RANGES = 200
/** Too short for a round trip to each of 100 ranges. */
const TIMEOUT_MS = 80
const delays = { minMs: 1, maxMs: 1.1, rareEvery: 1_000, rareMs: 1 }
const cluster = new VirtualCluster({ seed: 1, runTurns: eventLoopTurns, ranges: RANGES, delays, segmentBytes: 4 << 20 })

const router = () => cluster.nodes()[0]!.router
const keyIn = (range: number) => PREFIX + keyAtFraction((range + 0.5) / RANGES)
const keysIn = (from: number, count: number) => Array.from({ length: count }, (_, i) => keyIn(from + i))
const settle = <T>(promise: Promise<T>) => cluster.settle(promise, 10_000)

function put(keys: string[], bytes: number) {
  const deadlineMs = cluster.clock.now() + 5_000
  const puts = keys.map((key) => promised((done) => router().put(key, new Uint8Array(bytes), deadlineMs, done)))
  return settle(Promise.all(puts))
}

function scan(plan: Partial<ScanPlan>, timeoutMs = TIMEOUT_MS) {
  return settle(router().scan({ ...FULL_SCAN, ...plan }, cluster.clock.now() + timeoutMs))
}

beforeAll(async () => {
  cluster.startAll()
  await cluster.clock.runUntil(() => cluster.isReady(), 30_000)
  await put(keysIn(70, 60), 10)
  await scan({}, 5_000)
})

test('scans and counts cross empty and sparse ranges in a few round trips', async () => {
  expect(await scan({ limit: 1 })).toMatchObject({ entries: [{ key: keyIn(70) }], more: true })
  expect(await scan({ limit: 1, reverse: true })).toMatchObject({ entries: [{ key: keyIn(129) }], more: true })
  expect(await scan({ limit: 60 })).toMatchObject({ entries: keysIn(70, 60).map((key) => ({ key })), more: false })
  expect(await settle(router().count(FULL_SCAN, () => cluster.clock.now() + TIMEOUT_MS))).toBe(60)
})

test('a count asks again for a page that timed out while it was ahead', async () => {
  const replicas = cluster.machines.flatMap(({ replicas }) => replicas)
  const late = replicas.filter(({ descriptor }) => spanContains(descriptor, keyIn(100)))
  const { clock } = cluster
  // Each deadline is short until the range has been asked, and it ignores that request.
  const spies = late.map((replica) => vi.spyOn(replica.requests, 'execute').mockImplementation(() => {}))
  let wasAsked = false
  const nextDeadlineMs = (): number => {
    wasAsked ||= spies.some(({ mock }) => mock.calls.length > 0)
    if (wasAsked) for (const spy of spies) spy.mockRestore()
    return clock.now() + (wasAsked ? 8_000 : TIMEOUT_MS)
  }
  expect([await settle(router().count(FULL_SCAN, nextDeadlineMs)), wasAsked]).toEqual([60, true])
})

test('a count adds up the same span under each prefix', async () => {
  await put(
    ['0a', '0b', '1a', '1ab', '2a'].map((key) => `hashed\x01${key}`),
    1,
  )
  const count = (start: string, end: string | null) =>
    settle(
      router().count(
        { prefixes: ['hashed\x010', 'hashed\x011'], start, end, at: 0 },
        () => cluster.clock.now() + 5_000,
      ),
    )
  expect([await count('', null), await count('a', 'b'), await count('ab', null)]).toEqual([4, 3, 2])
})

test('a silent range after the last key of a page does not delay it', async () => {
  const silent = cluster.machines
    .flatMap(({ replicas }) => replicas.filter(({ descriptor }) => descriptor.start > keyIn(75)))
    .map((replica) => vi.spyOn(replica.requests, 'execute').mockImplementation(() => {}))
  expect((await scan({ limit: 1 })).entries).toHaveLength(1)
  expect(silent.some(({ mock }) => mock.calls.length > 0)).toBe(true)
  for (const spy of silent) spy.mockRestore()
  await cluster.clock.run(6_000)
  expect(router().stats.operationsWaiting).toBe(0)
})

test('large values are not read ahead', async () => {
  await put(keysIn(70, 30), 50_000)
  await cluster.clock.run(500)
  const sent = () => cluster.nodes().reduce((sum, node) => sum + node.metrics().peer_bytes_sent_total, 0)
  const before = sent()
  const { entries } = await scan({ limit: 2 })
  expect(entries.map(({ value }) => value.length)).toEqual([50_000, 50_000])
  expect(sent() - before).toBeLessThan(200_000)
})
