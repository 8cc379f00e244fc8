import type { AsyncResource } from 'node:async_hooks'
import { badRequest, type Cancellation, isPromise, type Key, type Version } from '@cordillera/base'
import { expiryMs, type VersionedValue } from '@cordillera/ranges'
import type { ViewedValue } from '@cordillera/router'
import { decodeError } from '../encodings/decode-errors.js'
import { decodeValue, type Encoding } from '../encodings/formats.js'
import type { Level } from '../level/guarded-level.js'
import { LevelError } from '../level-error.js'
import type { WhileLocked } from '../locks/fencing.js'
import type { CallOptions } from '../options/read-options.js'
import type { Durability, TimeToLive, VersionListener } from '../options/write-options.js'

/**
 * The function that `update` calls with the current value, or with undefined for an absent key. It
 * returns the new value, or undefined to write nothing.
 */
export type Updater<V, Result = V | undefined> = (value: V | undefined) => Result

/**
 * Options that leave the types of `update` as they are. Such a call needs no type parameters, with
 * which the compiler would widen a literal in the function's result, such as `'paid'`, to `string`.
 */
export type PlainUpdateOptions = Omit<UpdateOptions<never, never>, Retyping> & { readonly [Name in Retyping]?: never }

type Retyping = 'sublevel' | 'keyEncoding' | 'valueEncoding'

/** The options of `update`. It refuses `ifVersion` and `idempotencyKey` with `BAD_REQUEST`. */
export interface UpdateOptions<K, V> extends CallOptions<K, V>, VersionListener, WhileLocked, Durability {
  /**
   * The entry expires this many milliseconds after the write. By default it keeps its expiry, and a
   * new entry never expires.
   */
  readonly ttl?: number | undefined
  /** Instead of `ttl`: when the entry expires, in milliseconds since 1970 on the cluster's clock. */
  readonly expiresAt?: number | undefined
  /** Defaults to the key encoding of the database or sublevel. */
  readonly keyEncoding?: unknown
  /** Defaults to the value encoding of the database or sublevel. */
  readonly valueEncoding?: unknown
}

/** One call of `update`, with checked options. */
export interface UpdateCall {
  /** The database or sublevel that the call is meant for. */
  readonly level: Level
  /** Returns the key as the application gave it, for hooks and listeners. */
  key(): unknown
  readonly storedKey: Key
  readonly change: Updater<unknown>
  readonly valueEncoding: Encoding
  /** The options that hooks and listeners see, as they would for a `put`. */
  readonly putOptions: TimeToLive
  readonly while: WhileLocked['while']
  /** True if the caller will learn the version of the write, which must then hold its own result. */
  readonly reportsVersion: boolean
  readonly cancellation: Cancellation | undefined
  /** The caller's `AsyncLocalStorage` context, in which its function, hooks and listeners run. */
  readonly context: AsyncResource
}

export interface UpdateResult {
  /** The result of `change`. */
  readonly value: unknown
  /** Only if the call has written, outside a transaction. */
  readonly version?: Version
}

/** Runs the call's function on a fresh copy of the value, and returns its result. */
export function runChange(call: UpdateCall, found: VersionedValue | undefined): unknown {
  const { change } = call
  const value = change(found && decode(call, found))
  if (value === null) throw new LevelError('LEVEL_INVALID_VALUE', 'Value cannot be null; use del() to delete a key')
  if (!isPromise(value)) return value
  // Nobody else would handle its rejection. Other thenables, such as queries, would start to run.
  if (value[Symbol.toStringTag] === 'Promise') value.catch(() => {})
  throw badRequest('the function of update() must not be async; use transaction() if it has to wait')
}

/** The call's own expiry, or else the one that the entry has. */
export function lifetimeOf({ putOptions: { ttl, expiresAt } }: UpdateCall, found: ViewedValue | undefined): TimeToLive {
  if (ttl !== undefined) return { ttl }
  if (expiresAt !== undefined) return { expiresAt }
  if (found?.ttlMs !== undefined) return { ttl: found.ttlMs }
  return found?.expiresAt === undefined ? {} : { expiresAt: expiryMs(found.expiresAt) }
}

function decode({ key, valueEncoding: encoding }: UpdateCall, { value }: VersionedValue): unknown {
  try {
    return decodeValue(value, encoding)
  } catch (cause) {
    throw decodeError(key(), cause)
  }
}
