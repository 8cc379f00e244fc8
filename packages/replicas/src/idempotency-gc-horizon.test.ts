import { ManualClock } from '@cordillera/base/testing'
import { IDEMPOTENCY_MS } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import { IdempotencyGcHorizon } from './idempotency-gc-horizon.js'

it('the age of a timestamp follows the monotonic clock, even if timestamps jump', async () => {
  const clock = new ManualClock()
  const idempotencyHorizon = new IdempotencyGcHorizon(clock)
  const known: number[] = []
  const noteAt = (atMs: number, timestamp: number) =>
    clock.after(atMs, () => known.push(idempotencyHorizon.note(timestamp)))
  noteAt(1, 100)
  noteAt(20_000, 10 ** 12)
  noteAt(IDEMPOTENCY_MS, 10 ** 12 + 1)
  noteAt(IDEMPOTENCY_MS + 15_000, 10 ** 12 + 2)
  noteAt(IDEMPOTENCY_MS + 30_000, 10 ** 12 + 3)
  while (await clock.next());
  expect(known).toEqual([0, 0, 0, 100, 10 ** 12])
})
