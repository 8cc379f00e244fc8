import { ManualClock } from '@cordillera/base'
import { SafePoint } from '@cordillera/ranges'
import { Calls } from '@cordillera/rpc'
import { expect, test, vi } from 'vitest'
import { ManualCompaction, type ManualCompactionDeps } from './manual-compaction.js'
import { COMPACT } from './stored-spans.js'

const SPAN = { start: 'a', end: 'z' }

function storeWith(freeBytes: number) {
  const clock = new ManualClock()
  const calls = new Calls(1, { isUp: () => false, ask: () => expect.unreachable() })
  calls.handle(COMPACT, () => 'g')
  const state = { safePoint: SafePoint.of(1), compactionBytes: 10 }
  const snapshots = { open: vi.fn((_at, _deadlineMs, done) => done(undefined, 7)), close: vi.fn() }
  const deps = { clock, calls, state, snapshots, replicas: { stores: { canFlush: true, freeBytes } } }
  return { ...deps, compaction: new ManualCompaction(deps as unknown as ManualCompactionDeps) }
}

test('a step is refused if it could fill the disk', async () => {
  await expect(storeWith(10).compaction.step(1, SPAN, false)).rejects.toMatchObject({ code: 'DISK_FULL' })
  expect(await storeWith(11).compaction.step(1, SPAN, false)).toBe('g')
})

test('the first step waits for a held safe point, but not for ever', async () => {
  const { clock, compaction, snapshots } = storeWith(11)
  const startMs = clock.now()
  const step = compaction.step(1, SPAN, true)
  await vi.waitFor(() => expect(snapshots.close).toHaveBeenCalledWith(7, false), 30_000)
  while (await clock.next());
  expect([await step, clock.now() - startMs]).toEqual(['g', 5_000])
})
