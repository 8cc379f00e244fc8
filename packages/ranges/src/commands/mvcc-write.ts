import { type Key, NO_BYTES, type Version } from '@cordillera/base'
import { expiryOfPut, isExpired } from '../data/expiry.js'

/**
 * The effect of an applied command on one key. The value is a slice of `source`, usually the log
 * entry, which must not change while the write is in use. An `end` of `DELETED` is a tombstone.
 */
export class MvccWrite {
  constructor(
    readonly key: Key,
    readonly version: Version,
    readonly source: Uint8Array,
    readonly start: number,
    readonly end: number,
  ) {}

  /** An undefined value deletes the key. */
  static of(key: Key, version: Version, value: Uint8Array | undefined, ttlMs?: number, until?: Version): MvccWrite {
    if (value === undefined) return new MvccWrite(key, version, NO_BYTES, 0, DELETED)
    const expiresAt = expiryOfPut(version, ttlMs, until)
    if (expiresAt === undefined) return new MvccWrite(key, version, value, 0, value.length)
    return new ExpiringWrite(key, version, value, 0, value.length, expiresAt)
  }

  static within(
    key: Key,
    version: Version,
    source: Uint8Array,
    start: number,
    end: number,
    expiry?: { readonly ttlMs?: number | undefined; readonly expiresAt?: Version | undefined },
  ): MvccWrite {
    const expiresAt = expiryOfPut(version, expiry?.ttlMs, expiry?.expiresAt)
    if (expiresAt === undefined) return new MvccWrite(key, version, source, start, end)
    return new ExpiringWrite(key, version, source, start, end, expiresAt)
  }

  get isDeletion(): boolean {
    return this.end === DELETED
  }

  get expiresAt(): Version | undefined {
    return undefined
  }

  get valueLength(): number {
    return this.end === DELETED ? 0 : this.end - this.start
  }

  /** Allocates a new view on every call, unless the value is empty. */
  get value(): Uint8Array | undefined {
    if (this.end === DELETED) return undefined
    return this.end === this.start ? NO_BYTES : this.source.subarray(this.start, this.end)
  }

  /** The version that a reader at a later timestamp sees; 0 if deleted or expired. */
  versionAt(at: Version): Version {
    return this.end === DELETED || isExpired(this, at) ? 0 : this.version
  }
}

/** A subclass, so that ordinary writes do not pay for the extra field. */
export class ExpiringWrite extends MvccWrite {
  readonly #expiresAt: Version

  constructor(key: Key, version: Version, source: Uint8Array, start: number, end: number, expiresAt: Version) {
    super(key, version, source, start, end)
    this.#expiresAt = expiresAt
  }

  override get expiresAt(): Version {
    return this.#expiresAt
  }
}

/** The write of a `touch`. It repeats the value, so ordinary watches do not report it. */
export class TtlRenewalWrite extends ExpiringWrite {}

export const DELETED = -1
