import type { Version } from '@cordillera/base'

/**
 * Timestamps are microseconds, so an expiry is a timestamp too, and no replica reads a clock. See
 * `decisions/0004-entries-that-expire.md`.
 */
export const TIMESTAMPS_PER_MS = 1_000

export interface Expiring {
  /** The first timestamp at which readers no longer see the value. Undefined means never. */
  readonly expiresAt?: Version | undefined
}

export function expiryOf(version: Version, ttlMs: number): Version {
  return version + ttlMs * TIMESTAMPS_PER_MS
}

export function isExpired({ expiresAt }: Expiring, at: Version): boolean {
  return expiresAt !== undefined && expiresAt <= at
}
