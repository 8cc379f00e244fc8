import { type Clock, sleep } from '@cordillera/base'

/** A slice ends with the first step after this much work. */
const SLICE_MS = 4

/**
 * Runs the steps in slices, and pauses as long as each slice took, because the oracle shares this
 * thread. Work that fits into one slice is done before this function returns. Pass `startMs` if the
 * caller has already begun the first slice.
 */
export async function inSlices<T>(clock: Clock, steps: Generator<void, T>, startMs = clock.now()): Promise<T> {
  for (let sliceStartMs = startMs; ;) {
    const step = steps.next()
    if (step.done) return step.value
    const workedMs = clock.now() - sliceStartMs
    if (workedMs < SLICE_MS) continue
    await sleep(clock, workedMs)
    sliceStartMs = clock.now()
  }
}
