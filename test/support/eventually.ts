import { setTimeout as pause } from 'node:timers/promises'

const STEP_MS = 10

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
    try {
      const found = await check()
      if (found !== undefined && found !== false) return found
    } catch (error) {
      latest = error
    }
    if (performance.now() > deadlineMs)
      throw new Error(`timed out after ${timeoutMs} ms waiting for: ${what}`, { cause: latest })
    await pause(STEP_MS)
  }
}
