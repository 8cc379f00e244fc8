import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { initialSpans } from '@cordillera/ranges'
import { expect, onTestFinished, test } from 'vitest'
import { compare } from './compare.ts'
import { dealRequests, KEY_KINDS } from './keys.ts'
import { Latencies } from './latencies.ts'
import { dataSet, httpLoad, startHttpClient } from './loads.ts'
import { NOT_STEADY } from './rounds.ts'
import { median } from './summary.ts'

test('computes the median of an odd or even number of values', () => {
  expect(median([5, 1, 9])).toBe(5)
  expect(median([4, 1, 9, 2])).toBe(3)
})

test('percentiles are in milliseconds', () => {
  const latencies = new Latencies()
  for (let i = 1; i <= 100; i++) latencies.record(i)
  expect(latencies.count).toBe(100)
  expect(latencies.percentile(50)).toBeCloseTo(50, 0)
  expect(latencies.percentile(99)).toBeCloseTo(99, 0)
  expect(new Latencies().percentile(50)).toBe(0)
})

const timing = { flags: { rounds: 3, 'extra-rounds': 2, seconds: 0.1, warmup: 0.1 }, log: () => {} }
const subjects = (['a', 'b'] as const).map((name) => ({ name, nodes: [] }))

test('subjects take turns, the warm-up does not count, and a ratio compares within a round', async () => {
  const rates = { a: [1, 2, 1_000, 1_000, 100, 1_000], b: [1e6, 3, 500, 500, 90, 100] }
  let order = ''
  const run = ({ name }: { name: 'a' | 'b' }) => {
    order += name
    return { perSec: rates[name].shift()! }
  }
  const rows = await compare({ subjects, loads: [{ name: 'put', run }], ...timing })
  expect(order).toBe('ababbaabbaab')
  expect(rows[0]).toEqual({ name: 'put a', perSec: 1_000 })
  expect(rows[1]).toMatchObject({ name: 'put b', perSec: 100, ratio: 0.5, ratioMin: 0.1, ratioMax: 0.9 })
})

test('a control that is still warming up marks all rows of its load, and no others', async () => {
  let rate = 1
  const loads = [
    { name: 'put', run: ({ name }: { name: string }) => ({ perSec: name === 'a' ? rate++ : 100 }) },
    { name: 'get', run: () => ({ perSec: 100 }) },
  ]
  const rows = await compare({ subjects, loads, ...timing })
  expect(rows.map(({ note }) => note)).toEqual([NOT_STEADY, NOT_STEADY, undefined, undefined])
})

test('one failed request leaves a load without figures', async () => {
  let answers = 0
  const server = createServer((_request, response) => response.writeHead(++answers === 1 ? 503 : 200).end())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  const { port } = server.address() as AddressInfo
  const nodes = [{ url: `http://127.0.0.1:${port}`, cpuSeconds: () => 0 }]
  const client = startHttpClient()
  onTestFinished(() => client.stop())
  const load = httpLoad({ client, method: 'GET', connections: 1, target: 'one', data: dataSet(1) })
  await expect(load.run({ nodes }, { leadInSeconds: 0.5, seconds: 0.1 })).rejects.toThrow(/Requests failed.*503/)
}, 30_000)

test('the keys are divided evenly among the connections', () => {
  const dealt = dealRequests({ method: 'GET', ...dataSet(1_000), values: [], connections: 64 })
  expect(new Set(dealt.flat().map(({ path }) => path)).size).toBe(1_000)
  expect(new Set(dealt.map((requests) => requests.length))).toEqual(new Set([15, 16]))
})

test('etcd gets the same keys and values in its JSON format', () => {
  const job = { keys: ['key'], values: [Buffer.from('value')], connections: 1, api: 'etcd' as const }
  const body = JSON.stringify({ key: btoa('key'), value: btoa('value') })
  expect(dealRequests({ ...job, method: 'PUT' })).toEqual([[{ method: 'POST', path: '/v3/kv/put', body }]])
  expect(dealRequests({ ...job, method: 'GET' })).toEqual([
    [{ method: 'POST', path: '/v3/kv/range', body: JSON.stringify({ key: btoa('key') }) }],
  ])
})

test('even keys spread evenly over 16 initial ranges', () => {
  const spans = initialSpans(16)
  const counts = new Map<unknown, number>()
  for (let i = 0; i < 16_000; i++) {
    const key = `default\x00${KEY_KINDS.even(i)}`
    const span = spans.findLast(({ start }) => start <= key)
    counts.set(span, (counts.get(span) ?? 0) + 1)
  }
  expect(counts.size).toBe(16)
  for (const count of counts.values()) expect(count).toBeGreaterThan(800)
})
