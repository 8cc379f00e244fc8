import { expect, test } from 'vitest'
import { RequestMeter } from './request-meter.js'

test('only refused and failed requests for keys count as errors', () => {
  const meter = new RequestMeter()
  for (const status of [200, 404, 412, 429]) meter.record('key', 'GET', status, 3)
  meter.record('key', 'PUT', 504, 60_000)
  meter.record('admin', 'GET', 503, 3)
  const { errors, boundsMs, counts } = meter.keyTotals()
  expect([errors, counts[boundsMs.indexOf(5)], counts.at(-1)]).toEqual([2, 4, 1])
})
