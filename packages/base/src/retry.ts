import { type Clock, sleep } from './clock.js'
import { isTransient } from './errors.js'
import type { Random } from './random.js'

export interface RetryPlan {
  /** The average pause between two attempts. */
  readonly pauseMs: number
  readonly deadlineMs?: number
  readonly isStopped?: () => boolean
  /** The errors to retry. The default, {@link isTransient}, excludes unknown outcomes. */
  readonly on?: (error: unknown) => boolean
  /** Replaces the last error when the deadline or a stop ends the retries. */
  readonly giveUp?: (cause: unknown) => Error
}

/**
 * Repeats `attempt` until it succeeds. The first attempt always runs, but no other starts after the
 * deadline or a stop. An attempt is never abandoned, so it must limit its own duration.
 */
export async function retry<Result>(
  { clock, random }: { readonly clock: Clock; readonly random: Random },
  { pauseMs, deadlineMs = Number.POSITIVE_INFINITY, isStopped, on = isTransient, giveUp }: RetryPlan,
  attempt: () => Promise<Result>,
): Promise<Result> {
  const isOver = () => clock.now() >= deadlineMs || isStopped?.()
  for (;;) {
    try {
      return await attempt()
    } catch (error) {
      if (!on(error)) throw error
      if (!isOver()) await sleep(clock, Math.min(jittered(random, pauseMs), Math.ceil(deadlineMs - clock.now())))
      if (isOver()) throw giveUp?.(error) ?? error
    }
  }
}

/** Varies a pause by up to half, so that callers that failed together do not return together. */
export function jittered(random: Random, pauseMs: number): number {
  return Math.ceil(pauseMs / 2) + random.below(pauseMs)
}
