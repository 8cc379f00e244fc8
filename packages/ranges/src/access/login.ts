import {
  type CertificateName,
  CordilleraError,
  type Key,
  keyAfter,
  type LogFields,
  quoteKey,
  showKey,
} from '@cordillera/base'
import { idempotencyForUser } from '../commands/idempotency-record.js'
import type { ModifyStep, Mutation } from '../commands/transaction-command.js'
import { BUCKET_BYTES } from '../data/hashed-keyspace.js'
import { splitKeyspace } from '../data/keyspace.js'
import type { Span } from '../descriptors/descriptor.js'
import type { KeySpan } from '../descriptors/span-list.js'
import type { Access, SpanAccess } from './access-grants.js'
import type { BuiltInRole } from './access-record.js'
import type { Authenticator, Credentials, Principal } from './authenticator.js'
import { tokenInHeader } from './tokens.js'

export interface LoginOptions {
  readonly address: string
  /** The `Authorization` header. */
  readonly authorization: string | undefined
  readonly certificate: CertificateName | undefined
}

/** Enough to recognize a key in an error or the audit log, without letting a client fill either. */
const DENIED_KEY_BYTES_MAX = 256

/**
 * The credentials of one connection. It caches no rights, so a revocation or an expiry applies to
 * the next check.
 *
 * The `require` methods audit their refusals. They throw UNAUTHENTICATED or PERMISSION_DENIED, or
 * UNAVAILABLE if the node does not know its present users.
 */
export class Login {
  readonly #authenticator: Authenticator
  #credentials: Credentials
  /** The user at the last successful check. */
  #name = ''

  constructor(authenticator: Authenticator, { address, authorization, certificate }: LoginOptions) {
    this.#authenticator = authenticator
    const tokenHash = authorization === undefined ? undefined : authenticator.hashToken(tokenInHeader(authorization))
    this.#credentials = { address, tokenHash, certificate }
  }

  get isValid(): boolean {
    return this.principal !== undefined
  }

  /** The user's name, or undefined unless the login is valid. */
  get user(): string | undefined {
    return this.principal?.name
  }

  /** Undefined unless the login is valid. */
  get principal(): Principal | undefined {
    return this.#authenticator.find(this.#credentials)
  }

  /** True if the user may write at least one key. */
  get isWriter(): boolean {
    return this.principal?.grants.canWrite === true
  }

  /** True if the node's list of users is outdated, and this user could see metrics according to it. */
  get isOutdatedViewer(): boolean {
    if (this.isValid) return false
    const roles = this.#authenticator.findLastKnown(this.#credentials)?.roles ?? []
    return roles.includes('viewer') || roles.includes('admin')
  }

  get hasToken(): boolean {
    return this.#credentials.tokenHash !== undefined
  }

  replaceToken(token: string): void {
    this.#credentials = { ...this.#credentials, tokenHash: this.#authenticator.hashToken(token) }
  }

  /** Replaces the operation id of a request with one that no other user can produce. */
  ownIdempotency(idempotency: Uint8Array): Uint8Array {
    return idempotencyForUser(this.#authenticator.hashToken, idempotency, this.requireUser())
  }

  /** Returns the user's name. */
  requireUser(): string {
    const { principal } = this
    if (principal === undefined) throw this.#authenticator.refuse(this.#credentials)
    this.#name = principal.name
    return principal.name
  }

  requireRole(role: BuiltInRole, operation: string): void {
    const user = this.requireUser()
    const roles = this.principal?.roles ?? []
    if (roles.includes(role) || roles.includes('admin')) return
    this.#auditDenial({ operation })
    throw new CordilleraError('PERMISSION_DENIED', { detail: `user ${user} needs the role ${role} for ${operation}` })
  }

  /** Without `end`, checks a single key. */
  requireAccess(access: Access, start: Key, end: Key | null = keyAfter(start)): void {
    const user = this.requireUser()
    if (this.admits(access, start, end)) return
    const { keyspace, key } = locateKey(start.slice(0, DENIED_KEY_BYTES_MAX))
    const what = end === keyAfter(start) ? 'the key' : 'the whole span that starts at'
    const detail = `user ${user} may not ${access} ${what} ${quoteKey(key)} in keyspace ${keyspace}`
    throw new CordilleraError('PERMISSION_DENIED', { detail })
  }

  /** Requires a grant for at least one key of the span. */
  requireSomeAccess(access: Access, span: KeySpan): void {
    this.requireUser()
    if (this.principal?.grants.allowsSome(access, span) !== true) this.requireAccess(access, span.start, span.end)
  }

  /** Like {@link requireAccess}, but returns the decision. Call `requireUser` first. */
  admits(access: Access, start: Key, end: Key | null = keyAfter(start)): boolean {
    if (this.allows(access, start, end)) return true
    this.#auditDenial({ access, isSpan: end !== keyAfter(start), ...describeKey(start.slice(0, DENIED_KEY_BYTES_MAX)) })
    return false
  }

  readableSpans(): Span[] {
    this.requireUser()
    return this.principal?.grants.readable ?? []
  }

  /** Leaves no trace in the audit log. */
  allows(access: Access, start: Key, end: Key | null): boolean {
    return this.principal?.grants.allows(access, start, end) === true
  }

  audit(event: string, fields: LogFields): void {
    this.#authenticator.audit.record(event, { user: this.#name, address: this.#credentials.address, ...fields })
  }

  auditWrite(kind: Mutation['kind'] | ModifyStep['step'], key: Key): void {
    if (this.#authenticator.audit.auditsWrites && kind !== 'check') this.audit('write', { kind, ...describeKey(key) })
  }

  #auditDenial(fields: LogFields): void {
    const user = this.#name
    this.#authenticator.audit.refuse('permission-denied', user, { user, address: this.#credentials.address, ...fields })
  }
}

export function accessFor({ kind }: Mutation): Access {
  return kind === 'check' ? 'read' : 'write'
}

function describeKey(stored: Key): { keyspace: string; key: string } {
  const { keyspace, key } = locateKey(stored)
  return { keyspace, key: showKey(key) }
}

function locateKey(stored: Key): { keyspace: string; key: Key } {
  const { keyspace, hashed, key } = splitKeyspace(stored) ?? { keyspace: '(none)', hashed: false, key: stored }
  return { keyspace, key: hashed ? key.slice(BUCKET_BYTES) : key }
}

/**
 * `abstract-level` ends the sublevel `!a!` at the key `!a"` inclusive, which lies outside of it.
 * This leaves that key out unless it is granted, so that a grant of the prefix covers the sublevel.
 */
export function grantedEnd(login: Login, { access, start, end }: SpanAccess): Key | null {
  const isSublevel = end?.endsWith('"\x00') && start.startsWith(`${end.slice(0, -2)}!`)
  return isSublevel && !login.allows(access, start, end) ? end!.slice(0, -1) : end
}
