import { setTimeout as pause } from 'node:timers/promises'

const PAUSE_MS_MIN = 10
const PAUSE_MS_MAX = 100
/** A slow check usually asks a node, which then lacks that CPU time for the awaited work. */
const PAUSE_MS_PER_CHECK_MS = 4

/**
 * Polls `check` until it returns a value other than undefined or false, and resolves to that value.
 * On timeout, the last error that `check` threw becomes the cause.
 */
export async function eventually<T>(
  what: string,
  check: () => Promise<T | undefined | false> | T | undefined | false,
  timeoutMs = 30_000,
): Promise<T> {
  const deadlineMs = performance.now() + timeoutMs
  let latest: unknown
  for (;;) {
    const startMs = performance.now()
    try {
      const found = await check()
      if (found !== undefined && found !== false) return found
    } catch (error) {
      latest = error
    }
    if (performance.now() > deadlineMs)
      throw new Error(`timed out after ${timeoutMs} ms waiting for: ${what}`, { cause: latest })
    const pauseMs = PAUSE_MS_PER_CHECK_MS * (performance.now() - startMs)
    await pause(Math.min(PAUSE_MS_MAX, Math.max(PAUSE_MS_MIN, pauseMs)))
  }
}
