import type { Clock } from './clock.js'

const PAUSE_FACTOR = 7
/** Caps the pause, because a slow step may have spent most of its time in a queue. */
const PAUSE_MS_MAX = 400

/**
 * Runs a step of background work, then pauses for seven times its duration, up to `pauseMsMax`.
 * Below that cap, the work uses at most an eighth of a resource, however fast the resource is.
 */
export async function paced<T>(clock: Clock, step: () => Promise<T>, pauseMsMax = PAUSE_MS_MAX): Promise<T> {
  const startedAt = clock.now()
  const result = await step()
  const pauseMs = Math.min(pauseMsMax, PAUSE_FACTOR * (clock.now() - startedAt))
  if (pauseMs > 0) await new Promise<void>((resolve) => clock.after(pauseMs, resolve))
  return result
}
