import { initialSpans } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { dealRequests, KEY_KINDS, VALUE_BYTES } from './keys.mjs'
import { Latencies } from './latencies.mjs'
import { scenariosFor } from './scenarios.mjs'
import { formatGoals, median, summarise } from './summary.mjs'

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

test('a ratio compares with the bare server in the same round', () => {
  const [{ scenarios }] = scenariosFor({ connections: [64], only: 'put-64-one' })
  const round = (bare, one, errors = {}) =>
    new Map([
      ['put-64-bare', { requestsPerSec: bare, errors: {} }],
      ['put-64-one', { requestsPerSec: one, errors }],
    ])
  const rows = summarise(scenarios, [round(1000, 500), round(100, 90), round(1000, 100, { non2xx: 1 })])
  expect(rows.map(({ name }) => name)).toEqual(['put-64-bare', 'put-64-one'])
  expect(rows[1]).toMatchObject({ requestsPerSec: 100, ratio: 0.5, ratioMin: 0.1, ratioMax: 0.9 })
  expect(rows[0].errors).toBeUndefined()
  expect(rows[1].errors).toEqual([{ non2xx: 1 }])
  const goals = [{ scenarios: ['put-64-one'], figure: 'ratio', atLeast: 0.51, unit: 'of bare' }]
  expect(formatGoals(goals, rows)[0]).toMatch(/^MISSED/)
})

test('the keys are divided evenly among the connections', () => {
  const shares = dealRequests({ method: 'GET', kind: 'hex', keys: 1000, connections: 64 })
  expect(shares.length).toBe(64)
  const paths = shares.flat().map(({ path }) => path)
  expect(new Set(paths).size).toBe(1000)
  expect(Math.max(...shares.map((share) => share.length)) - Math.min(...shares.map((share) => share.length))).toBe(1)
})

test('etcd gets the same keys and values in its JSON format', () => {
  const [[put]] = dealRequests({ method: 'PUT', kind: 'user', keys: 1, connections: 1, api: 'etcd' })
  const { key, value } = JSON.parse(put.body)
  expect([put.method, put.path]).toEqual(['POST', '/v3/kv/put'])
  expect(Buffer.from(key, 'base64').toString()).toBe(KEY_KINDS.user(0))
  expect(Buffer.from(value, 'base64').length).toBe(VALUE_BYTES)
  const [[get]] = dealRequests({ method: 'GET', kind: 'user', keys: 1, connections: 1, api: 'etcd' })
  expect([get.method, get.path, get.body]).toEqual(['POST', '/v3/kv/range', JSON.stringify({ key })])
})

test('even keys spread evenly over 16 initial ranges', () => {
  const spans = initialSpans(16)
  const counts = new Map()
  for (let i = 0; i < 16_000; i++) {
    const key = `default\x00${KEY_KINDS.even(i)}`
    const span = spans.findLast(({ start }) => start <= key)
    counts.set(span, (counts.get(span) ?? 0) + 1)
  }
  expect(counts.size).toBe(16)
  for (const count of counts.values()) expect(count).toBeGreaterThan(800)
})
