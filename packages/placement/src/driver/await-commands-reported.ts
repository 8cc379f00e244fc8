import { type Clock, sleep } from '@cordillera/base'
import { isNodeTask } from '../operators/operator.js'
import { BY_COMMAND } from '../operators/operator-controller.js'
import type { ActivePlacementDriver } from './active-placement-driver.js'
import type { PlacementDriver } from './placement-driver.js'

/** The longest wait. It covers an election and a heartbeat, and leaves a request time to answer. */
const WAIT_MS = 3_000
/** Short beside the second between two heartbeats. */
const PAUSE_MS = 100

/**
 * Waits until heartbeats show the effect of the commands that have finished. Otherwise a plan just
 * after a split would miss the new range. The rules' own operators cause no wait.
 */
export async function awaitCommandsReported(clock: Clock, driver: PlacementDriver): Promise<void> {
  const deadlineMs = clock.now() + WAIT_MS
  while (hasUnreportedCommand(driver.active) && clock.now() < deadlineMs) await sleep(clock, PAUSE_MS)
}

function hasUnreportedCommand(active: ActivePlacementDriver): boolean {
  const { copied } = active.clusterState({ hasRanges: false })
  if (!copied?.size) return false
  const done = active.operators.list().filter(({ state }) => state === 'done')
  const inOrder = done.sort((a, b) => a.operatorId - b.operatorId)
  return [...copied].some(
    (rangeId) => inOrder.findLast(({ task }) => !isNodeTask(task) && task.rangeId === rangeId)?.reason === BY_COMMAND,
  )
}
