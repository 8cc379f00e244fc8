import type { VersionedValue } from '@cordillera/ranges'

/** Keeps a reply well below the frame limit. */
export const VALUES_BYTES_MAX = 4 << 20

export class FailedRead {
  constructor(readonly error: unknown) {}
}

/** The result for one key of a request. */
export type LookedUp = VersionedValue | undefined | FailedRead

export function toFailedRead(error: unknown): FailedRead {
  return new FailedRead(error)
}

export function largestBytes(found: readonly LookedUp[]): number {
  let bytes = 0
  for (const value of found) if (!(value instanceof FailedRead)) bytes = Math.max(bytes, value?.value.length ?? 0)
  return bytes
}

/**
 * Adds results to a reply's values, up to the first failure, which it returns. Otherwise it returns
 * the new size, which exceeds the limit if the reply is full.
 */
export function addValues(
  values: (VersionedValue | undefined)[],
  bytesBefore: number,
  found: readonly LookedUp[],
): number | FailedRead {
  let bytes = bytesBefore
  for (const value of found) {
    if (value instanceof FailedRead) return value
    bytes += value?.value.length ?? 0
    if (bytes > VALUES_BYTES_MAX && values.length > 0) break
    values.push(value)
  }
  return bytes
}
