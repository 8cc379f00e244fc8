import { sleep, type Version } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import type { NodeContext } from './node-context.js'

export type SafePointDeps = Pick<NodeContext, 'clock' | 'snapshots' | 'stateStore' | 'refreshSafePoint'>

/** A single-node cluster needs only a few turns and one sync, so the first pauses are short. */
const PAUSE_MS = { min: 1, max: 50 }

/**
 * Refreshes the span's safe point until it reaches a version, or the present if that comes first.
 * Returns false if it has not got there by the deadline, for example because a snapshot is open.
 */
export async function awaitSafePoint(
  deps: SafePointDeps,
  span: Span,
  version: Version,
  deadlineMs: number,
): Promise<boolean> {
  const { clock, snapshots, stateStore } = deps
  if (stateStore.safePoint.lowestIn(span) >= version) return true
  // The oracle moves the safe point only as far as the timestamps that it has issued.
  const now = await new Promise<Version>((resolve) => snapshots.open(0, deadlineMs, (_, at) => resolve(at)))
  if (now === 0) return false
  snapshots.close(now, false)
  const target = Math.min(version, now)
  for (let pauseMs = PAUSE_MS.min; stateStore.safePoint.lowestIn(span) < target; pauseMs *= 2) {
    if (clock.now() >= deadlineMs) return false
    deps.refreshSafePoint()
    await sleep(clock, Math.min(pauseMs, PAUSE_MS.max, deadlineMs - clock.now()))
  }
  return true
}
