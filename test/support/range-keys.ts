import { keyAtFraction } from '@cordillera/ranges'

/** Test clusters start with several ranges, so that every node leads some. */
export const INITIAL_RANGES = 16

/** A key prefix in the `i`th initial range. Wraps around after the last one. */
export function prefixInRange(i: number): string {
  return keyAtFraction((i % INITIAL_RANGES) / INITIAL_RANGES)
}
