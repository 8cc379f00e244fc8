import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { CordilleraError, type Key, type Version } from '@cordillera/base'
import type { WriteGuard } from '@cordillera/ranges'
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
 * Conditional requests (RFC 9110, 13) and writes that take effect once.
 *
 * Conditions of reads are checked here, on the value that was read. Conditions of writes are
 * checked where the write is applied. A write can have only one condition; others are refused with
 * BAD_REQUEST.
 */
export interface ReadConditions {
  readonly ifMatch: TagField | undefined
  readonly ifNoneMatch: TagField | undefined
}

/** Undefined without conditions. Throws BAD_REQUEST for headers that are malformed or cannot be kept. */
export function readConditionsOf(headers: IncomingHttpHeaders): ReadConditions | undefined {
  const ifMatch = headers['if-match']
  // Where both are given, If-Match alone counts (RFC 9110, 13.1.4).
  if (ifMatch === undefined) refuseDate(headers)
  const ifNoneMatch = headers['if-none-match']
  if (ifMatch === undefined && ifNoneMatch === undefined) return undefined
  return {
    ifMatch: ifMatch === undefined ? undefined : parseTagField('If-Match', ifMatch),
    ifNoneMatch: ifNoneMatch === undefined ? undefined : parseTagField('If-None-Match', ifNoneMatch),
  }
}

/** The status for a value of this version, in the order of RFC 9110, 13.2.2. */
export function decideRead({ ifMatch, ifNoneMatch }: ReadConditions, version: Version): 200 | 304 | 412 {
  if (ifMatch !== undefined && !matchesStrongly(ifMatch, version)) return 412
  return ifNoneMatch !== undefined && matchesWeakly(ifNoneMatch, version) ? 304 : 200
}

/** What a write asks for besides its effect. */
export interface WriteDemand {
  /** Without `idempotency`, which takes the body. */
  readonly condition: WriteGuard
  readonly idempotencyKey: string | undefined
}

/**
 * Undefined for a plain write. Throws BAD_REQUEST, and then nothing may be written. `ttlMs` is the
 * lifetime of the new value.
 */
export function writeDemandOf(headers: IncomingHttpHeaders, ttlMs?: number): WriteDemand | undefined {
  const ifMatch = headers['if-match']
  const ifNoneMatch = headers['if-none-match']
  // Repeated, the header arrives joined by a comma and a space, which no idempotency key contains.
  const idempotencyKey = headers['idempotency-key'] as string | undefined
  refuseUnknownConditions(headers, ifMatch !== undefined)
  const isUnconditional = ifMatch === undefined && ifNoneMatch === undefined
  if (isUnconditional && idempotencyKey === undefined && ttlMs === undefined) return undefined
  const condition = conditionOf(ifMatch, ifNoneMatch)
  return {
    condition: ttlMs === undefined ? condition : { ...condition, ttlMs },
    idempotencyKey: idempotencyKey === undefined ? undefined : parseIdempotencyKey(idempotencyKey),
  }
}

/**
 * For resources without versions. Throws BAD_REQUEST for headers that could forbid the request, or
 * prevent a second execution. Headers that only save an answer are ignored.
 */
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

/** A write is refused if it has an unknown condition or only a part of a value. */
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
  const detail = 'If-Unmodified-Since is not supported; use If-Match with a version'
  throw new CordilleraError('BAD_REQUEST', { detail })
}

/**
 * The conditions in the form in which the leader gets them. `key` has the prefix of its keyspace.
 */
export function guardOf(demand: WriteDemand, method: 'PUT' | 'DELETE', key: Key, body: Uint8Array): WriteGuard {
  const { condition, idempotencyKey } = demand
  if (idempotencyKey === undefined) return condition
  const met = condition.ifPresent ? '*' : `${condition.ifVersion ?? ''}`
  const spelled = condition.ttlMs === undefined ? met : `${met} ttl ${condition.ttlMs}`
  return { ...condition, idempotency: idempotencyOf(key, idempotencyKey, { method, condition: spelled, body }) }
}

function conditionOf(ifMatch: string | undefined, ifNoneMatch: string | undefined): WriteGuard {
  if (ifMatch !== undefined && ifNoneMatch !== undefined) {
    throw refusal('a write can have If-Match or If-None-Match, not both')
  }
  if (ifNoneMatch !== undefined) {
    if (ifNoneMatch === '*') return { ifVersion: 0 }
    throw refusal('the only If-None-Match of a write is *, which means: if the key does not exist')
  }
  if (ifMatch === undefined) return {}
  const field = parseTagField('If-Match', ifMatch)
  return field === '*' ? { ifPresent: true } : { ifVersion: theVersion(field) }
}

function theVersion(tags: readonly EntityTag[]): Version {
  const tag = tags[0]!
  if (tags.length > 1) throw refusal('a write can have only one entity tag in If-Match')
  if (isWeak(tag)) throw refusal('a write needs a strong entity tag in If-Match, without W/')
  const version = tryVersion(tag)
  if (version === undefined) throw refusal('an entity tag must be a version in double quotes, as in the ETag header')
  return version
}

function refusal(detail: string): CordilleraError {
  return new CordilleraError('BAD_REQUEST', { detail: `${detail}; nothing was written` })
}
