import * as fc from 'fast-check'
import { afterAll, vi } from 'vitest'

/**
 * Property tests draw the same cases in every run, so a failure is caused by the change under test.
 * `npm run nightly` sets `CORDILLERA_SEED=random` to look for new cases. A failure prints its seed.
 */
const seed = process.env.CORDILLERA_SEED ?? '20'
// The bug bank needs only the verdict, and shrinking a failure can take minutes.
const endOnFailure = process.env.CORDILLERA_SHRINK === 'false'
fc.configureGlobal({ endOnFailure, ...(seed !== 'random' && { seed: Number(seed) }) })

// Most test files share a process with others.
afterAll(() => {
  vi.restoreAllMocks()
  vi.useRealTimers()
})
