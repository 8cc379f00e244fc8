import {
  type ByteReader,
  type ByteWriter,
  CordilleraError,
  type Incarnation,
  type NodeId,
  type Version,
} from '@cordillera/base'
import { TTL_MS_MAX } from './limits.js'

/** What a command wants besides its key and value: conditions, all of which must hold when it applies, and how long it is to last. */
export interface WriteGuard {
  /** The key's newest version is this; 0: there is none. */
  readonly ifVersion?: Version
  /** There is one. */
  readonly ifPresent?: true
  /** The key has not changed after this. Where there is none, it may fail without reason: see `DeletionTimes`. */
  readonly notAfter?: Version
  /** The operation's id, 16 bytes, then the fingerprint of its request, 16 bytes: see `DedupTable`. */
  readonly idempotency?: Uint8Array
  /** Of a put: what it writes is there for so long, from its version on; 1 to {@link TTL_MS_MAX}. See `expiry.ts`. */
  readonly ttlMs?: number
}

/** The guard of a write that wants these, as a member of it; nothing where it wants nothing. */
export function guardedBy(wanted: { readonly ifVersion?: Version | undefined; readonly ttlMs?: number | undefined }): {
  readonly guard?: WriteGuard
} {
  const { ifVersion, ttlMs } = wanted
  if (ifVersion === undefined && ttlMs === undefined) return {}
  return { guard: { ...(ifVersion !== undefined && { ifVersion }), ...(ttlMs !== undefined && { ttlMs }) } }
}

/** Whether it may keep the command from writing, its id aside. */
export function isConditional({ ifVersion, ifPresent, notAfter }: WriteGuard): boolean {
  return ifVersion !== undefined || ifPresent !== undefined || notAfter !== undefined
}

/**
 * Who numbers operations: one start of one node. With `nodeId` 0 there is no session: nothing of the operations is
 * remembered, and sending them twice is doing them twice.
 */
export interface Session {
  readonly nodeId: NodeId
  readonly incarnation: Incarnation
}

export const NO_SESSION: Session = { nodeId: 0, incarnation: 0 }

export const IDEMPOTENCY_BYTES = 32
export const PUT = 1
export const DELETE = 2
export const KIND_MASK = 0b11
export const IF_VERSION = 4
export const IF_PRESENT = 8
export const IDEMPOTENT = 16
export const NOT_AFTER = 32
export const TTL = 64
export const GUARDS = IF_VERSION | IF_PRESENT | IDEMPOTENT | NOT_AFTER | TTL

export function flagsOf({ ifVersion, ifPresent, idempotency, notAfter, ttlMs }: WriteGuard): number {
  return (
    (ifVersion === undefined ? 0 : IF_VERSION) |
    (ifPresent ? IF_PRESENT : 0) |
    (idempotency ? IDEMPOTENT : 0) |
    (notAfter === undefined ? 0 : NOT_AFTER) |
    (ttlMs === undefined ? 0 : TTL)
  )
}

/** `u8 kind | guards`, what `between` writes, then the fields of the guards. */
export function writeGuardFields(
  writer: ByteWriter,
  kind: number,
  guard: WriteGuard | undefined,
  between: () => void,
): void {
  writer.u8(guard === undefined ? kind : kind | flagsOf(guard))
  between()
  if (guard === undefined) return
  const { ifVersion, idempotency, notAfter, ttlMs } = guard
  if (ifVersion !== undefined) writer.varint(ifVersion)
  if (notAfter !== undefined) writer.varint(notAfter)
  if (ttlMs !== undefined) writer.varint(ttlMs)
  if (idempotency !== undefined) writer.raw(idempotency)
}

/** The fields that the flags name; undefined when they name none. Throws `CORRUPT`. */
export function readGuardFields(reader: ByteReader, flags: number): WriteGuard | undefined {
  if ((flags & ~KIND_MASK) === 0) return undefined
  if ((flags & ~(KIND_MASK | GUARDS)) !== 0) {
    throw malformed(`guards ${flags} are unknown`)
  }
  const guard: { -readonly [Field in keyof WriteGuard]: WriteGuard[Field] } = {}
  if ((flags & IF_VERSION) !== 0) guard.ifVersion = reader.varint()
  if ((flags & IF_PRESENT) !== 0) guard.ifPresent = true
  if ((flags & NOT_AFTER) !== 0) guard.notAfter = reader.varint()
  if ((flags & TTL) !== 0) guard.ttlMs = readTtl(reader, flags)
  if ((flags & IDEMPOTENT) !== 0) guard.idempotency = reader.raw(IDEMPOTENCY_BYTES)
  return guard
}

export function skipGuardFields(reader: ByteReader, flags: number): void {
  if ((flags & IF_VERSION) !== 0) reader.varint()
  if ((flags & NOT_AFTER) !== 0) reader.varint()
  if ((flags & TTL) !== 0) readTtl(reader, flags)
  if ((flags & IDEMPOTENT) !== 0) reader.skip(IDEMPOTENCY_BYTES)
}

function readTtl(reader: ByteReader, flags: number): number {
  const ttlMs = reader.varint()
  if ((flags & KIND_MASK) !== PUT) throw malformed('an end of something that is not written')
  if (ttlMs === 0 || ttlMs > TTL_MS_MAX) throw malformed(`a time to live of ${ttlMs} ms`)
  return ttlMs
}

function malformed(what: string): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: `malformed write block: ${what}` })
}
