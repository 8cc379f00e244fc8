import { ManualClock } from '@cordillera/base/testing'
import { TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { expect, it, vi } from 'vitest'
import type { ReplicaSpanIndex } from '../replica-span-index.js'
import type { WatchContext } from '../watch-context.js'
import { WatchedKeyExpirer } from './watched-key-expirer.js'

it('looks for an expired entry on time, although an idle oracle reports an old timestamp', () => {
  const clock = new ManualClock()
  const start = clock.wallMs() * TIMESTAMPS_PER_MS
  const timestamps = { newestKnown: start + 1 }
  const stateStore = {
    expiries: { earliestRecorded: start + 60_000 * TIMESTAMPS_PER_MS, earliest: Number.POSITIVE_INFINITY },
  }
  const snapshots = { open: vi.fn() }
  const expirer = new WatchedKeyExpirer(
    { clock, timestamps, stateStore, snapshots } as unknown as WatchContext,
    {} as ReplicaSpanIndex,
  )
  expirer.onSecond()
  clock.advance(50_000)
  // After `getSync()` has peeked at the time, the oracle reports its stored bound.
  timestamps.newestKnown = start + 3_000 * TIMESTAMPS_PER_MS
  expirer.onSecond()
  expect(snapshots.open).not.toHaveBeenCalled()
  clock.advance(10_000)
  expirer.onSecond()
  expect(snapshots.open).toHaveBeenCalledOnce()
})
