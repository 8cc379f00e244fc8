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

/** The expiry of a put at `version`. An `expiresAt` in the past ends the value right after it. */
export function expiryOfPut(version: Version, ttlMs?: number, expiresAt?: Version): Version | undefined {
  if (expiresAt !== undefined) return Math.max(expiresAt, version + 1)
  return ttlMs === undefined ? undefined : expiryOf(version, ttlMs)
}

/** The largest expiry that users can give, in milliseconds since 1970. */
export const EXPIRES_AT_MS_MAX = Math.floor(Number.MAX_SAFE_INTEGER / TIMESTAMPS_PER_MS)

/** An expiry as users see it. It rounds up, so writing it back never shortens a lifetime. */
export function expiryMs(expiresAt: Version): number {
  return Math.ceil(expiresAt / TIMESTAMPS_PER_MS)
}

/** Adds the field only if there is an expiry, so that ordinary entries keep their shape. */
export function withExpiry<Entry extends object>(entry: Entry, expiresAt: number | undefined): Entry & Expiring {
  return expiresAt === undefined ? entry : { expiresAt, ...entry }
}

/** Like {@link withExpiry}, in the unit that users see. */
export function withExpiryMs<Entry extends object>(entry: Entry, expiresAt: Version | undefined): Entry & Expiring {
  return expiresAt === undefined ? entry : Object.assign(entry, { expiresAt: expiryMs(expiresAt) })
}
