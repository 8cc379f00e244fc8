import fc from 'fast-check'
import { afterAll, vi } from 'vitest'

/**
 * Property tests draw the same cases in every run, so a failure is caused by the change under test.
 * `npm run nightly` sets `CORDILLERA_SEED=random` to look for new cases. A failure prints its seed.
 */
const seed = process.env.CORDILLERA_SEED ?? '20'
if (seed !== 'random') fc.configureGlobal({ seed: Number(seed) })

// Most test files share a process with others.
afterAll(() => {
  vi.restoreAllMocks()
  vi.useRealTimers()
})
