import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { badRequest, type CordilleraError, type Key, type Version } from '@cordillera/base'
import { guardedBy, type WriteGuard } from '@cordillera/ranges'
import {
  type EntityTag,
  isWeak,
  matchesStrongly,
  matchesWeakly,
  parseTagField,
  type TagField,
  tryVersion,
} from './entity-tags.js'
import { idempotencyOf, parseIdempotencyKey } from './idempotency.js'

/**
 * Conditional requests (RFC 9110, 13). The gateway evaluates the conditions of a read. The
 * condition of a write travels with it, and the range evaluates it.
 */
export interface ReadConditions {
  readonly ifMatch: TagField | undefined
  readonly ifNoneMatch: TagField | undefined
}

/** Throws BAD_REQUEST for malformed or unsupported conditions. */
export function readConditionsOf(headers: IncomingHttpHeaders): ReadConditions | undefined {
  const ifMatch = headers['if-match']
  // If-Match overrides If-Unmodified-Since (RFC 9110, 13.1.4).
  if (ifMatch === undefined) refuseDate(headers)
  const ifNoneMatch = headers['if-none-match']
  if (ifMatch === undefined && ifNoneMatch === undefined) return undefined
  return {
    ifMatch: ifMatch === undefined ? undefined : parseTagField('If-Match', ifMatch),
    ifNoneMatch: ifNoneMatch === undefined ? undefined : parseTagField('If-None-Match', ifNoneMatch),
  }
}

/** Evaluates the conditions in the order of RFC 9110, 13.2.2. */
export function decideRead({ ifMatch, ifNoneMatch }: ReadConditions, version: Version): 200 | 304 | 412 {
  if (ifMatch !== undefined && !matchesStrongly(ifMatch, version)) return 412
  return ifNoneMatch !== undefined && matchesWeakly(ifNoneMatch, version) ? 304 : 200
}

export interface WriteConditions {
  /** Lacks `idempotency`, which depends on the body. */
  readonly condition: WriteGuard
  readonly idempotencyKey: string | undefined
}

/** Returns undefined for a plain write. Throws BAD_REQUEST. */
export function writeConditionsOf(
  headers: IncomingHttpHeaders,
  { ttlMs, expiresAt, before }: { readonly [Name in 'ttlMs' | 'expiresAt' | 'before']?: number | undefined } = {},
): WriteConditions | undefined {
  const ifMatch = headers['if-match']
  const ifNoneMatch = headers['if-none-match']
  // A repeated header arrives joined by ", " and is refused, because a key cannot have spaces.
  const idempotencyKey = headers['idempotency-key'] as string | undefined
  refuseUnknownConditions(headers, ifMatch !== undefined)
  const isUnconditional = ifMatch === undefined && ifNoneMatch === undefined
  if (isUnconditional && idempotencyKey === undefined && (ttlMs ?? expiresAt ?? before) === undefined) return undefined
  const condition = conditionOf(ifMatch, ifNoneMatch)
  return {
    condition: { ...condition, ...guardedBy({ ttlMs, expiresAt }).guard, ...(before !== undefined && { before }) },
    idempotencyKey: idempotencyKey === undefined ? undefined : parseIdempotencyKey(idempotencyKey),
  }
}

/** For resources without versions. Throws BAD_REQUEST for headers that are unsafe to ignore. */
export function refuseConditions(headers: IncomingHttpHeaders, isRead: boolean, takesIdempotencyKey: boolean): void {
  if (headers['if-match'] !== undefined) throw refusal('this resource does not support If-Match')
  if (isRead) {
    refuseDate(headers)
    return
  }
  if (headers['if-none-match'] !== undefined) throw refusal('this resource does not support If-None-Match')
  refuseUnknownConditions(headers, false)
  if (headers['idempotency-key'] === undefined || takesIdempotencyKey) return
  throw refusal('this resource does not support Idempotency-Key')
}

function refuseUnknownConditions(headers: IncomingHttpHeaders, hasIfMatch: boolean): void {
  for (const name in headers) {
    if (name === 'range' || name === 'content-range') throw refusal(`${name} is not supported; send the whole value`)
    if (name !== 'if' && !name.startsWith('if-')) continue
    if (name === 'if-match' || name === 'if-none-match') continue
    if (name === 'if-unmodified-since' && hasIfMatch) continue
    throw refusal(`${name} is not supported; use If-Match or If-None-Match`)
  }
}

/** A condition in a trailer comes too late, and must not be ignored. */
export function refuseTrailers({ rawTrailers }: IncomingMessage): void {
  if (rawTrailers.length > 0) throw refusal(`trailers are not supported; send ${rawTrailers[0]} as a header`)
}

function refuseDate(headers: IncomingHttpHeaders): void {
  if (headers['if-unmodified-since'] === undefined) return
  throw badRequest('If-Unmodified-Since is not supported; use If-Match with a version')
}

/**
 * `key` includes its keyspace prefix. The fingerprint leaves out `while`, because a retry may come
 * after the lock was renewed.
 */
export function guardOf(conditions: WriteConditions, method: string, key: Key, body: Uint8Array): WriteGuard {
  const { condition, idempotencyKey } = conditions
  if (idempotencyKey === undefined) return condition
  const met = condition.ifPresent ? '*' : `${condition.ifVersion ?? ''}`
  const until = condition.expiresAt === undefined ? '' : ` until ${condition.expiresAt}`
  const spelled = condition.ttlMs === undefined ? met + until : `${met} ttl ${condition.ttlMs}`
  return { ...condition, idempotency: idempotencyOf(key, idempotencyKey, { method, condition: spelled, body }) }
}

function conditionOf(ifMatch: string | undefined, ifNoneMatch: string | undefined): WriteGuard {
  if (ifMatch !== undefined && ifNoneMatch !== undefined) {
    throw refusal('a write can have If-Match or If-None-Match, not both')
  }
  if (ifNoneMatch !== undefined) {
    if (ifNoneMatch === '*') return { ifVersion: 0 }
    throw refusal('a write supports only If-None-Match: *')
  }
  if (ifMatch === undefined) return {}
  const field = parseTagField('If-Match', ifMatch)
  return field === '*' ? { ifPresent: true } : { ifVersion: singleVersion(field) }
}

function singleVersion(tags: readonly EntityTag[]): Version {
  const tag = tags[0]!
  if (tags.length > 1) throw refusal('a write can have only one entity tag in If-Match')
  if (isWeak(tag)) throw refusal('a write needs a strong entity tag in If-Match, without W/')
  const version = tryVersion(tag)
  if (version === undefined) throw refusal('an entity tag must be a version in double quotes, as in the ETag header')
  return version
}

function refusal(detail: string): CordilleraError {
  return badRequest(`${detail}; nothing was written`)
}
