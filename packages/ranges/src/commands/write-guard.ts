import type { ByteReader, ByteWriter, Incarnation, NodeId, Version } from '@cordillera/base'
import { malformed } from '../codec.js'
import { TTL_MS_MAX } from '../limits.js'

/** The options of a write. All conditions must hold when the command is applied. */
export interface WriteGuard {
  /** The key's newest version must equal this. 0 requires that the key is absent. */
  readonly ifVersion?: Version
  readonly ifPresent?: true
  /**
   * The key must be unchanged since this version. May fail spuriously; see
   * `DeletionTimestampBounds`.
   */
  readonly notAfter?: Version
  /** 16 bytes of id, then 16 bytes of fingerprint; see `IdempotencyRecord`. */
  readonly idempotency?: Uint8Array
  /** For puts only. Counts from the write's version; between 1 and {@link TTL_MS_MAX}. */
  readonly ttlMs?: number
  /** For puts only, instead of `ttlMs`. The timestamp at which the value expires. */
  readonly expiresAt?: Version
  /**
   * The command's version must be below this. A transaction has it on the step that fixes its
   * version, and never on a mutation. See `decisions/0007-counters-and-fences.md`.
   */
  readonly before?: Version
  /**
   * Only for puts of values with a `ValueHeader`. The value takes over the old one's create revision,
   * and continues its write count. The condition is that both have the same lease. If the gateway
   * read the old header instead, concurrent puts of one key would conflict.
   */
  readonly inherits?: true
}

/** The end of a lock. It rises with each renewal, so read it just before sending. */
export interface Fence {
  readonly until: Version
}

export function withFence(guard: WriteGuard | undefined, fence: Fence | undefined): WriteGuard | undefined {
  return fence === undefined ? guard : { before: fence.until, ...guard }
}

export function isTooLate(guard: WriteGuard | undefined, version: Version): boolean {
  return guard?.before !== undefined && version >= guard.before
}

/** Returns `{ guard }` for spreading into a mutation, or `{}` if no option is set. */
export function guardedBy(wanted: {
  readonly ifVersion?: Version | undefined
  readonly ttlMs?: number | undefined
  readonly expiresAt?: Version | undefined
}): {
  readonly guard?: WriteGuard
} {
  const { ifVersion, ttlMs, expiresAt } = wanted
  if (expiresAt !== undefined) return { guard: { expiresAt, ...(ifVersion !== undefined && { ifVersion }) } }
  if (ifVersion === undefined && ttlMs === undefined) return {}
  return { guard: { ...(ifVersion !== undefined && { ifVersion }), ...(ttlMs !== undefined && { ttlMs }) } }
}

export function isConditional({ ifVersion, ifPresent, notAfter, inherits }: WriteGuard): boolean {
  return ifVersion !== undefined || ifPresent !== undefined || notAfter !== undefined || inherits !== undefined
}

/** One run of a node or client. Operations sent with `NO_SESSION` are not deduplicated. */
export interface DedupSessionId {
  readonly nodeId: NodeId
  readonly incarnation: Incarnation
}

export const NO_SESSION: DedupSessionId = { nodeId: 0, incarnation: 0 }

const IDEMPOTENCY_BYTES = 32
export const PUT = 1
export const DELETE = 2
export const KIND_MASK = 0b11
const IF_VERSION = 4
const IF_PRESENT = 8
const IDEMPOTENT = 16
const NOT_AFTER = 32
const TTL = 64
const EXPIRES_AT = 128
const BEFORE = 256
const INHERITS = 512
/** The guards that read stored state. */
export const STATE_GUARDS = IF_VERSION | IF_PRESENT | IDEMPOTENT | NOT_AFTER | INHERITS
export const GUARDS = STATE_GUARDS | TTL | EXPIRES_AT | BEFORE

export function guardFlags(guard: WriteGuard | undefined): number {
  if (guard === undefined) return 0
  const { ifVersion, ifPresent, idempotency, notAfter, ttlMs, expiresAt, before, inherits } = guard
  return (
    (ifVersion === undefined ? 0 : IF_VERSION) |
    (ifPresent ? IF_PRESENT : 0) |
    (idempotency ? IDEMPOTENT : 0) |
    (notAfter === undefined ? 0 : NOT_AFTER) |
    (ttlMs === undefined ? 0 : TTL) |
    (expiresAt === undefined ? 0 : EXPIRES_AT) |
    (before === undefined ? 0 : BEFORE) |
    (inherits ? INHERITS : 0)
  )
}

export function writeGuardFields(
  writer: ByteWriter,
  { ifVersion, idempotency, notAfter, ttlMs, expiresAt, before }: WriteGuard,
): void {
  if (ifVersion !== undefined) writer.varint(ifVersion)
  if (notAfter !== undefined) writer.varint(notAfter)
  if (ttlMs !== undefined) writer.varint(ttlMs)
  if (expiresAt !== undefined) writer.varint(expiresAt)
  if (before !== undefined) writer.varint(before)
  if (idempotency !== undefined) writer.raw(idempotency)
}

export function readGuardFields(reader: ByteReader, flags: number): WriteGuard | undefined {
  if (flags <= KIND_MASK) return undefined
  if (flags > (KIND_MASK | GUARDS)) throw malformed('write block', `unknown guard flags ${flags}`)
  const guard: { -readonly [Field in keyof WriteGuard]: WriteGuard[Field] } = {}
  if ((flags & IF_VERSION) !== 0) guard.ifVersion = reader.varint()
  if ((flags & IF_PRESENT) !== 0) guard.ifPresent = true
  if ((flags & NOT_AFTER) !== 0) guard.notAfter = reader.varint()
  if ((flags & TTL) !== 0) guard.ttlMs = readTtl(reader, flags)
  if ((flags & EXPIRES_AT) !== 0) guard.expiresAt = readExpiresAt(reader, flags)
  if ((flags & BEFORE) !== 0) guard.before = reader.varint()
  if ((flags & INHERITS) !== 0) guard.inherits = checkInherits(flags)
  if ((flags & IDEMPOTENT) !== 0) guard.idempotency = reader.raw(IDEMPOTENCY_BYTES)
  return guard
}

export function skipGuardFields(reader: ByteReader, flags: number): void {
  if ((flags & IF_VERSION) !== 0) reader.varint()
  if ((flags & NOT_AFTER) !== 0) reader.varint()
  if ((flags & TTL) !== 0) readTtl(reader, flags)
  if ((flags & EXPIRES_AT) !== 0) readExpiresAt(reader, flags)
  if ((flags & BEFORE) !== 0) reader.varint()
  if ((flags & INHERITS) !== 0) checkInherits(flags)
  if ((flags & IDEMPOTENT) !== 0) reader.skip(IDEMPOTENCY_BYTES)
}

function checkInherits(flags: number): true {
  if ((flags & (KIND_MASK | TTL | EXPIRES_AT)) !== PUT)
    throw malformed('write block', 'only a put that never expires can inherit a header')
  return true
}

function readTtl(reader: ByteReader, flags: number): number {
  const ttlMs = reader.varint()
  if ((flags & KIND_MASK) !== PUT) throw malformed('write block', 'only a put can have a time to live')
  if (ttlMs === 0 || ttlMs > TTL_MS_MAX) throw malformed('write block', `a time to live of ${ttlMs} ms`)
  return ttlMs
}

function readExpiresAt(reader: ByteReader, flags: number): Version {
  if ((flags & (KIND_MASK | TTL)) !== PUT)
    throw malformed('write block', 'only a put without a time to live can have an expiry')
  return reader.varint()
}
