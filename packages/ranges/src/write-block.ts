import { Buffer } from 'node:buffer'
import { ByteReader, ByteWriter, CordilleraError, type Key, type Version } from '@cordillera/base'
import { idempotencyIdOf } from './idempotency-record.js'
import { PREFIXED_KEY_BYTES_MAX, VALUE_BYTES_MAX } from './limits.js'
import {
  decodeTransactionStep,
  encodeTransactionStep,
  TRANSACTION_BODY_BYTES_MAX,
  type TransactionStep,
} from './transaction-command.js'
import {
  DELETE,
  GUARDS,
  isConditional,
  KIND_MASK,
  NO_SESSION,
  PUT,
  readGuardFields,
  type Session,
  skipGuardFields,
  type WriteGuard,
  writeGuardFields,
} from './write-guard.js'

/**
 * Commands and their byte layout. A *write block* is what one gateway had for one range in one turn:
 *
 * - header: `varint epochVersion, varint 2 × count + (1 if it needs the stored state), varint nodeId,
 *   varint incarnation, varint lowestOutstanding, varint sentAfter, varint firstSequence`,
 * - `count` commands: `u8 kind | guards, varint step, key, [varint ifVersion], [varint notAfter], [varint ttlMs], [32 bytes idempotency],
 *   [bytes value]`; a part of a transaction has its body in the place of a value.
 *
 * `step` is the distance of a command's sequence to the one before (the first: to `firstSequence`), zigzag. An entry's
 * payload is `varint timestamp, varint tenMinutesAgo`, then blocks, each preceded by its length as a u32.
 *
 * A replica proposes nothing that {@link checkWriteBlock} refuses: what is malformed in the log stops every store that
 * applies it.
 */
export type Command =
  | {
      readonly kind: 'put'
      readonly sequence: number
      readonly key: Key
      readonly value: Uint8Array
      readonly guard?: WriteGuard
    }
  | { readonly kind: 'delete'; readonly sequence: number; readonly key: Key; readonly guard?: WriteGuard }
  /** `key` is the first one of a group, the locked one, or the transaction's home. */
  | {
      readonly kind: 'transaction'
      readonly sequence: number
      readonly key: Key
      readonly step: TransactionStep
      readonly guard?: WriteGuard
    }

export interface WriteBlockHeader {
  readonly epochVersion: number
  readonly count: number
  readonly session: Session
  /** Every operation of the session below it was answered: nobody will ask for it again. */
  readonly lowestOutstanding: number
  /** A timestamp that was given out before any operation of the block was first sent. */
  readonly sentAfter: Version
  /** Whether applying it may need a stored version or idempotency record. */
  readonly needsState: boolean
}

export interface WriteBlock extends WriteBlockHeader {
  /** In order. Values, and ids, are views of the block. */
  readonly commands: readonly Command[]
}

/** What every command of an entry has in common. */
export interface EntryStamp {
  /** The version of the entry's first command; command i, over all blocks, has `timestamp + i`. */
  readonly timestamp: Version
  /** A timestamp that was given out at least ten minutes ago; 0 where the leader knows none. */
  readonly tenMinutesAgo: Version
}

/** The kind of a command that is a part of a transaction; its body says which. */
export const TRANSACTION = 3
const FLAGS = KIND_MASK | GUARDS
const BLOCK_LENGTH_BYTES = 4
const COMMAND_BYTES_MIN = 3

/** Collects the commands of one block. Copies keys and values at once. Used again after {@link take}. */
export class WriteBlockBuilder {
  readonly #epochVersion: number
  readonly #session: Session
  readonly #commands: ByteWriter
  #count = 0
  #needsState = false
  #firstSequence = 0
  #lastSequence = 0

  constructor(epochVersion: number, session: Session = NO_SESSION, capacityBytes = 512) {
    this.#epochVersion = epochVersion
    this.#session = session
    this.#commands = new ByteWriter(capacityBytes)
  }

  put(sequence: number, key: Key, value: Uint8Array, guard?: WriteGuard): this {
    this.#begin(PUT, sequence, key, guard)
    this.#commands.bytes(value)
    return this
  }

  delete(sequence: number, key: Key, guard?: WriteGuard): this {
    this.#begin(DELETE, sequence, key, guard)
    return this
  }

  transact(sequence: number, key: Key, step: TransactionStep, guard?: WriteGuard): this {
    this.#begin(TRANSACTION, sequence, key, guard)
    if (guardedKeys(step).length > 0) this.#needsState = true
    this.#commands.bytes(encodeTransactionStep(step))
    return this
  }

  get count(): number {
    return this.#count
  }

  /** The length of the commands: {@link take} adds a header of a few bytes. */
  get byteLength(): number {
    return this.#commands.length
  }

  /** The block, in memory that the caller owns. The builder is empty again. */
  take(lowestOutstanding = this.#firstSequence, sentAfter: Version = 0): Uint8Array {
    const { nodeId, incarnation } = this.#session
    const first = this.#firstSequence
    const count = 2 * this.#count + (this.#needsState ? 1 : 0)
    const header = [this.#epochVersion, count, nodeId, incarnation, lowestOutstanding, sentAfter, first]
    let length = this.#commands.length
    for (const field of header) length += varintBytes(field)
    const block = Buffer.allocUnsafe(length)
    let at = 0
    for (const field of header) at = writeVarint(block, at, field)
    block.set(this.#commands.view(), at)
    this.#commands.clear()
    this.#count = 0
    this.#needsState = false
    this.#firstSequence = 0
    this.#lastSequence = 0
    return block
  }

  #begin(kind: number, sequence: number, key: Key, guard: WriteGuard | undefined): void {
    if (this.#count++ === 0) {
      this.#firstSequence = sequence
      this.#lastSequence = sequence
    }
    const step = sequence - this.#lastSequence
    this.#lastSequence = sequence
    const zigzag = step >= 0 ? step * 2 : -step * 2 - 1
    if (guard === undefined) this.#commands.u8(kind).varint(zigzag).key(key)
    else {
      if (isConditional(guard) || guard.idempotency !== undefined) this.#needsState = true
      writeGuardFields(this.#commands, kind, guard, () => this.#commands.varint(zigzag).key(key))
    }
  }
}

/** Everything. Throws `CORRUPT` unless `block` is exactly one well-formed block. */
export function decodeWriteBlock(block: Uint8Array): WriteBlock {
  const reader = new ByteReader(block)
  const { firstSequence, ...header } = readWriteBlockHeader(reader)
  const commands: Command[] = []
  let sequence = firstSequence
  for (let i = 0; i < header.count; i++) {
    const flags = readFlags(reader)
    sequence = readSequence(reader, sequence)
    const key = reader.key(PREFIXED_KEY_BYTES_MAX)
    const guard = readGuardFields(reader, flags)
    const guarded = guard === undefined ? {} : { guard }
    const kind = flags & KIND_MASK
    if (kind === DELETE) commands.push({ kind: 'delete', sequence, key, ...guarded })
    else if (kind === TRANSACTION)
      commands.push({ kind: 'transaction', sequence, key, step: readStep(reader), ...guarded })
    else commands.push({ kind: 'put', sequence, key, value: reader.bytes(VALUE_BYTES_MAX), ...guarded })
  }
  reader.end()
  return { commands, ...header }
}

/** Throws `CORRUPT` unless `block` is exactly one well-formed block. Reads all of it, and keeps the parts of transactions alone, in `steps`. */
export function checkWriteBlock(block: Uint8Array, steps?: TransactionStep[]): WriteBlockHeader {
  const reader = new ByteReader(block)
  const header = readWriteBlockHeader(reader)
  let sequence = header.firstSequence
  for (let i = 0; i < header.count; i++) {
    const flags = readFlags(reader)
    sequence = readSequence(reader, sequence)
    reader.skipBytes(PREFIXED_KEY_BYTES_MAX)
    skipGuardFields(reader, flags)
    if ((flags & KIND_MASK) === PUT) reader.skipBytes(VALUE_BYTES_MAX)
    else if ((flags & KIND_MASK) === TRANSACTION) {
      const step = readStep(reader)
      steps?.push(step)
    }
  }
  reader.end()
  return header
}

/** The key of the command at this place of a well-formed block that has it; what is before is passed over. */
export function keyOfCommand(block: Uint8Array, at: number): Key {
  const reader = new ByteReader(block)
  readWriteBlockHeader(reader)
  for (let i = 0; ; i++) {
    const flags = readFlags(reader)
    reader.varint()
    if (i === at) return reader.key(PREFIXED_KEY_BYTES_MAX)
    reader.skipBytes(PREFIXED_KEY_BYTES_MAX)
    skipGuardFields(reader, flags)
    if ((flags & KIND_MASK) !== DELETE) reader.skipBytes(TRANSACTION_BODY_BYTES_MAX)
  }
}

/** Whether the block has a command that writes a value, rather than removing one. Throws `CORRUPT`. */
export function holdsPut(block: Uint8Array): boolean {
  const reader = new ByteReader(block)
  const { count } = readWriteBlockHeader(reader)
  for (let i = 0; i < count; i++) {
    const flags = readFlags(reader)
    if ((flags & KIND_MASK) === PUT) return true
    reader.varint()
    reader.skipBytes(PREFIXED_KEY_BYTES_MAX)
    skipGuardFields(reader, flags)
    if ((flags & KIND_MASK) === TRANSACTION && bringsValue(readStep(reader))) return true
  }
  return false
}

/** As {@link holdsPut}, of a command entry whose payload begins at `start`. */
export function entryHoldsPut(entry: Uint8Array, start: number): boolean {
  const reader = new ByteReader(entry, start)
  readStamp(reader)
  while (reader.remaining > 0) {
    const length = reader.u32()
    const blockStart = reader.skip(length)
    if (holdsPut(entry.subarray(blockStart, blockStart + length))) return true
  }
  return false
}

export function readWriteBlockHeader(reader: ByteReader): WriteBlockHeader & { readonly firstSequence: number } {
  const epochVersion = reader.varint()
  const countAndFlag = reader.varint()
  const count = Math.floor(countAndFlag / 2)
  const session = { nodeId: reader.varint(), incarnation: reader.varint() }
  const lowestOutstanding = reader.varint()
  const sentAfter = reader.varint()
  const firstSequence = reader.varint()
  if (count * COMMAND_BYTES_MIN > reader.remaining) throw malformed('more commands than bytes')
  const needsState = countAndFlag % 2 === 1
  return { epochVersion, count, needsState, session, lowestOutstanding, sentAfter, firstSequence }
}

/**
 * The stored data that an entry depends on: the newest versions of keys at its timestamp, and
 * records of requests.
 */
export interface EntryConditions {
  readonly keys: readonly Key[]
  readonly requests: readonly { readonly key: Key; readonly id: string }[]
  readonly timestamp: Version
}

/**
 * The stored data that a command entry depends on, so that it can be read before anything changes.
 * Undefined for an entry without conditions. Only the header of each block is read for that. Throws
 * `CORRUPT`.
 */
export function conditionsOf(entry: Uint8Array, start: number): EntryConditions | undefined {
  const reader = new ByteReader(entry, start)
  const { timestamp } = readStamp(reader)
  let keys: Key[] | undefined
  const requests: { key: Key; id: string }[] = []
  while (reader.remaining > 0) {
    const length = reader.u32()
    const blockStart = reader.skip(length)
    if (!readWriteBlockHeader(new ByteReader(entry, blockStart, blockStart + length)).needsState) continue
    keys ??= []
    for (const command of decodeWriteBlock(entry.subarray(blockStart, blockStart + length)).commands) {
      const { key, guard } = command
      if (guard !== undefined && isConditional(guard)) keys.push(key)
      if (guard?.idempotency !== undefined) requests.push({ key, id: idempotencyIdOf(guard.idempotency) })
      if (command.kind === 'transaction') keys.push(...guardedKeys(command.step))
    }
  }
  return keys && { keys, requests, timestamp }
}

const NO_KEYS: readonly Key[] = []

/** Keys that the step changes or checks under a condition. */
function guardedKeys(step: TransactionStep): readonly Key[] {
  if (step.step !== 'group' && step.step !== 'lock') return NO_KEYS
  let keys: Key[] | undefined
  for (const { key, guard } of step.mutations) {
    if (guard === undefined || !isConditional(guard)) continue
    keys ??= []
    keys.push(key)
  }
  return keys ?? NO_KEYS
}

/** The first byte of a command: its kind and which guards follow. */
export function readFlags(reader: ByteReader): number {
  const flags = reader.u8()
  if ((flags & KIND_MASK) === 0 || (flags & ~FLAGS) !== 0) throw malformed(`command ${flags} is unknown`)
  return flags
}

export function readSequence(reader: ByteReader, before: number): number {
  const zigzag = reader.varint()
  const sequence = before + (zigzag % 2 === 0 ? zigzag / 2 : -(zigzag + 1) / 2)
  if (sequence < 0 || sequence > Number.MAX_SAFE_INTEGER) throw malformed('a sequence that is none')
  return sequence
}

export function readStep(reader: ByteReader): TransactionStep {
  const start = reader.skipBytes(TRANSACTION_BODY_BYTES_MAX)
  return decodeTransactionStep(new ByteReader(reader.source, start, reader.offset))
}

/** Whether it takes room that was not taken before: what it decides on was counted when it was locked. */
export function bringsValue(step: TransactionStep): boolean {
  return (step.step === 'group' || step.step === 'lock') && step.mutations.some(({ kind }) => kind === 'put')
}

/**
 * The bytes of an entry: `headerBytes` of room (not written), the stamp, then the blocks, each preceded by its length.
 * One copy of each block, into memory of its own that the caller owns.
 */
export function joinBlocks(
  headerBytes: number,
  timestamp: Version,
  blocks: readonly Uint8Array[],
  tenMinutesAgo: Version = 0,
): Uint8Array {
  let length = headerBytes + varintBytes(timestamp) + varintBytes(tenMinutesAgo)
  for (const block of blocks) length += BLOCK_LENGTH_BYTES + block.length
  const entry = Buffer.allocUnsafeSlow(length)
  entry.fill(0, 0, headerBytes)
  let at = writeVarint(entry, writeVarint(entry, headerBytes, timestamp), tenMinutesAgo)
  for (const block of blocks) {
    entry.writeUInt32LE(block.length, at)
    entry.set(block, at + BLOCK_LENGTH_BYTES)
    at += BLOCK_LENGTH_BYTES + block.length
  }
  return entry
}

/** The commands of an entry, from `start` on, with the version of the first one. Throws `CORRUPT`. */
export function decodeCommands(entry: Uint8Array, start: number): { timestamp: Version; commands: Command[] } {
  const reader = new ByteReader(entry, start)
  const { timestamp } = readStamp(reader)
  const commands: Command[] = []
  while (reader.remaining > 0) {
    const length = reader.u32()
    const blockStart = reader.skip(length)
    commands.push(...decodeWriteBlock(entry.subarray(blockStart, blockStart + length)).commands)
  }
  return { timestamp, commands }
}

/** Throws `CORRUPT`. */
export function readStamp(reader: ByteReader): EntryStamp {
  const timestamp = reader.varint()
  if (timestamp === 0) throw malformed('an entry without a timestamp')
  return { timestamp, tenMinutesAgo: reader.varint() }
}

function malformed(what: string): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: `malformed write block: ${what}` })
}

function varintBytes(value: number): number {
  let count = 1
  for (let rest = value; rest > 0x7f; rest = Math.floor(rest / 128)) count++
  return count
}

function writeVarint(target: Buffer, offset: number, value: number): number {
  let at = offset
  let rest = value
  while (rest > 0x7f) {
    target[at++] = (rest % 128) | 0x80
    rest = Math.floor(rest / 128)
  }
  target[at++] = rest
  return at
}
