import { ManualClock } from '@cordillera/base'
import { TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { expect, it, vi } from 'vitest'
import type { ReplicaIndex } from '../replica-index.js'
import type { WatchContext } from '../watch-context.js'
import { PromptExpiry } from './prompt-expiry.js'

it('looks for an expired entry on time, although an idle oracle reports an old timestamp', () => {
  const clock = new ManualClock()
  const start = clock.wallMs() * TIMESTAMPS_PER_MS
  const timestamps = { newestKnown: start + 1 }
  const stateStore = {
    expiries: { earliestRecorded: start + 60_000 * TIMESTAMPS_PER_MS, earliest: Number.POSITIVE_INFINITY },
  }
  const snapshots = { open: vi.fn() }
  const expiry = new PromptExpiry(
    { clock, timestamps, stateStore, snapshots } as unknown as WatchContext,
    {} as ReplicaIndex,
  )
  expiry.onSecond()
  clock.advance(50_000)
  // After `getSync()` has peeked at the time, the oracle reports its stored bound.
  timestamps.newestKnown = start + 3_000 * TIMESTAMPS_PER_MS
  expiry.onSecond()
  expect(snapshots.open).not.toHaveBeenCalled()
  clock.advance(10_000)
  expiry.onSecond()
  expect(snapshots.open).toHaveBeenCalledOnce()
})
