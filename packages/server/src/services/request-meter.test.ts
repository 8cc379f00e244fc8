import { expect, test, vi } from 'vitest'
import { RequestMeter } from './request-meter.js'

test('the totals cover all protocols, and only faults of the cluster are errors', () => {
  const meter = new RequestMeter({ now: () => 0 })
  for (const status of [200, 404, 412, 429]) meter.recordKey('GET', status, 3)
  meter.record('connect', 'write', 504, 60_000, 10)
  const { boundsMs, counts, ...totals } = meter.totals()
  expect(totals).toEqual({ reads: 4, writes: 10, errors: 11 })
  expect([counts[boundsMs.indexOf(5)], counts.at(-1)]).toEqual([4, 10])
  expect([...meter.durations('')]).toContainEqual(['_sum{protocol="connect",operation="write"}', 600])
})

test('embedded calls that end together share one clock reading', async () => {
  const now = vi.fn(() => 5)
  const meter = new RequestMeter({ now })
  for (const readings of [1, 2]) {
    for (let i = 0; i < 100; i++) meter.recordEmbedded('read', 1, undefined)
    expect(now).toHaveBeenCalledTimes(readings)
    await Promise.resolve()
  }
})
