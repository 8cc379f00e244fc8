import type { Buffer } from 'node:buffer'
import {
  allocateWithHeadroom,
  ByteReader,
  ByteWriter,
  entrySlab,
  HEADROOM_FROM_BYTES,
  hasDuplicateKey,
  hasHeadroom,
  type Key,
  keyFromBytes,
  type NodeId,
  PROTOCOL_REHEARSAL,
  Protocol,
  requestSlab,
  tryClaimHeadroom,
  type Version,
  varintBytes,
  writeU32,
} from '@cordillera/base'

import { malformed } from '../codec.js'
import { mayExceedKeyLimit } from '../data/add-on-keyspaces.js'
import { COUNTER_BYTES_MAX } from '../data/counter.js'
import { userKeyBytes } from '../data/keyspace.js'
import {
  BLOCK_KEYS_MAX,
  COMMAND_BYTES_MAX,
  KEY_BYTES_MAX,
  MODIFIED_BYTES_MAX,
  PREFIXED_KEY_BYTES_MAX,
  VALUE_BYTES_MAX,
} from '../limits.js'
import { splitIdempotency } from './idempotency-record.js'
import { PlainGroup } from './plain-group.js'
import {
  addsIntents,
  decodeTransactionStep,
  isCommitTag,
  isModify,
  isReservationTag,
  type Mutation,
  memoryOfStep,
  type TransactionStep,
  writeTransactionStep,
} from './transaction-command.js'
import {
  DELETE,
  type DedupSessionId,
  GUARDS,
  guardFlags,
  isConditional,
  KIND_MASK,
  NO_SESSION,
  PUT,
  readGuardFields,
  STATE_GUARDS,
  skipGuardFields,
  type WriteGuard,
  writeGuardFields,
} from './write-guard.js'

/**
 * A *write block* holds the commands that one gateway sends to one range at once. A log entry holds
 * several blocks. Fields without a type are varints:
 *
 *     entry:    timestamp, tenMinutesAgo, n × (u32 length, block)
 *     block:    u8 protocol, epochVersion, 2 × count + needsState, nodeId, incarnation,
 *               lowestOutstanding, sentAfter, firstSequence, count × command
 *     command:  kind | guard flags, zigzag sequence delta, bytes key, guard fields,
 *               [bytes value or transaction step]
 *
 * A block has its own protocol, because its gateway may be behind the leader that proposes it.
 */
export type Command = { readonly sequence: number; readonly key: Key; readonly guard?: WriteGuard } & (
  | { readonly kind: 'put'; readonly value: Uint8Array }
  | { readonly kind: 'delete' }
  | { readonly kind: 'transaction'; readonly step: TransactionStep }
)

export interface WriteBlockHeader {
  readonly epochVersion: number
  readonly count: number
  readonly session: DedupSessionId
  /** All of the session's operations below this number were answered and will not be retried. */
  readonly lowestOutstanding: number
  /** A timestamp issued before any operation in the block was first sent. */
  readonly sentAfter: Version
  /** True if the block may read a stored version or idempotency record, or has reservation steps. */
  readonly needsState: boolean
}

export interface WriteBlock extends WriteBlockHeader {
  /** Values and idempotency ids are views of the block. */
  readonly commands: readonly Command[]
}

export const TRANSACTION = 3
const FLAGS = KIND_MASK | GUARDS
const BLOCK_LENGTH_BYTES = 4
const COMMAND_BYTES_MIN = 3
const NO_STEP = -1
/** The distance between any two sequence numbers has an encoding, so a leader can drop commands. */
const SEQUENCE_MAX = 2 ** 52 - 1

/**
 * Builds a block. Keys and values are copied when they are added. But if the only command puts a
 * value with headroom, the block shares that value's memory.
 */
export class WriteBlockBuilder {
  #epochVersion: number
  readonly #session: DedupSessionId
  readonly #commands: ByteWriter
  #count = 0
  #needsState = false
  #firstSequence = 0
  #lastSequence = 0
  /** The value of the only command, while it is not in `#commands`. */
  #uncopied: Uint8Array | undefined

  constructor(
    epochVersion: number,
    session: DedupSessionId = NO_SESSION,
    capacityBytes = 512,
    protocol: number = Protocol.first,
  ) {
    this.#epochVersion = epochVersion
    this.#session = session
    this.#commands = new ByteWriter(capacityBytes, protocol)
  }

  put(sequence: number, key: Key, value: Uint8Array, guard?: WriteGuard): this {
    this.#begin(PUT, sequence, key, guard)
    this.#commands.varint(value.length)
    if (this.#count === 1 && hasHeadroom(value)) this.#uncopied = value
    else this.#commands.raw(value)
    return this
  }

  delete(sequence: number, key: Key, guard?: WriteGuard): this {
    this.#begin(DELETE, sequence, key, guard)
    return this
  }

  transact(sequence: number, key: Key, step: TransactionStep, guard?: WriteGuard): this {
    this.#begin(TRANSACTION, sequence, key, guard)
    if (step.step === 'reserve' || step.step === 'release' || readsState(step)) this.#needsState = true
    writeTransactionStep(this.#commands, step)
    return this
  }

  get protocol(): number {
    return this.#commands.protocol
  }

  /** Drops any commands, and begins a block for another epoch or range. */
  reset(epochVersion: number): this {
    this.#epochVersion = epochVersion
    this.#commands.clear()
    this.#count = 0
    this.#needsState = false
    this.#firstSequence = 0
    this.#lastSequence = 0
    this.#uncopied = undefined
    return this
  }

  /** Returns the block and resets the builder. */
  take(lowestOutstanding = this.#firstSequence, sentAfter: Version = 0): Uint8Array {
    const { nodeId, incarnation } = this.#session
    const first = this.#firstSequence
    const count = 2 * this.#count + (this.#needsState ? 1 : 0)
    const header = [this.#epochVersion, count, nodeId, incarnation, lowestOutstanding, sentAfter, first]
    if (this.protocol === PROTOCOL_REHEARSAL) header.unshift(0)
    let length = 1 + this.#commands.length
    for (const field of header) length += varintBytes(field)
    const block = this.#uncopied === undefined ? allocateBlock(length) : withRoomBefore(this.#uncopied, length)
    block[0] = this.protocol
    let at = 1
    for (const field of header) at = writeVarint(block, at, field)
    block.set(this.#commands.view(), at)
    this.reset(this.#epochVersion)
    return block
  }

  #begin(kind: number, sequence: number, key: Key, guard: WriteGuard | undefined): void {
    if (this.#count++ === 0) {
      this.#firstSequence = sequence
      this.#lastSequence = sequence
    } else if (this.#uncopied !== undefined) {
      this.#commands.raw(this.#uncopied)
      this.#uncopied = undefined
    }
    const step = sequence - this.#lastSequence
    this.#lastSequence = sequence
    const zigzag = step >= 0 ? step * 2 : -step * 2 - 1
    const flags = kind | guardFlags(guard)
    this.#commands.varint(flags).varint(zigzag).key(key)
    if (guard === undefined) return
    if (isConditional(guard) || guard.idempotency !== undefined) this.#needsState = true
    writeGuardFields(this.#commands, guard)
  }
}

function allocateBlock(bytes: number): Buffer {
  return bytes < HEADROOM_FROM_BYTES ? requestSlab.allocate(bytes) : allocateWithHeadroom(bytes)
}

/** Returns a block that ends with the value, and has `bytes` before it. */
function withRoomBefore(value: Uint8Array, bytes: number): Buffer {
  const inPlace = tryClaimHeadroom(value, bytes)
  if (inPlace !== undefined) return inPlace
  const block = allocateBlock(bytes + value.length)
  block.set(value, bytes)
  return block
}

/** Returns 0 for an empty block. The number is not checked. */
export function blockProtocol(block: Uint8Array): number {
  return block[0] ?? 0
}

/** The `epoch.version` of the descriptor by which the block was routed. */
export function blockEpochVersion(block: Uint8Array): number {
  return readWriteBlockHeader(new ByteReader(block)).epochVersion
}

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

/**
 * Throws `CORRUPT` unless every replica can apply the block, and its keys are within their limit.
 * Puts each transaction step at its position in `steps`.
 */
export function checkWriteBlock(block: Uint8Array, steps?: (TransactionStep | undefined)[]): WriteBlockHeader {
  const reader = new ByteReader(block)
  const header = readWriteBlockHeader(reader)
  let sequence = header.firstSequence
  let needsState = false
  let keys = 0
  for (let i = 0; i < header.count; i++) {
    const flags = readFlags(reader)
    needsState ||= (flags & STATE_GUARDS) !== 0
    sequence = readSequence(reader, sequence)
    const longKey = readKeyIfLong(reader)
    skipGuardFields(reader, flags)
    if ((flags & KIND_MASK) === PUT) {
      checkStorable(longKey)
      reader.skipBytes(VALUE_BYTES_MAX)
    } else if ((flags & KIND_MASK) === TRANSACTION) {
      const step = readStepLazily(reader)
      if (isModify(step)) checkStorable(longKey)
      keys += checkKeysOf(step)
      needsState ||= header.needsState || readsState(step)
      if (keys > BLOCK_KEYS_MAX) throw malformed('write block', 'too many keys')
      if (steps !== undefined) steps[i] = step
    }
  }
  reader.end()
  // Replicas read stored values only for blocks that declare their conditions.
  if (needsState && !header.needsState) throw malformed('write block', 'undeclared conditions')
  return header
}

/** Checks the keys that a step lists, and returns their number. */
function checkKeysOf(step: TransactionStep): number {
  if (step instanceof PlainGroup) {
    if (step.hasDuplicateKey()) throw malformed('transaction', 'duplicate key')
    return step.length
  }
  if (step.step === 'resolve') return step.keys.length
  const secondaries = 'secondaryKeys' in step ? step.secondaryKeys.length : 0
  if (!('mutations' in step)) return secondaries
  for (const mutation of step.mutations) if (storesValue(mutation)) checkStorable(mutation.key)
  if (hasDuplicateKey(step.mutations)) throw malformed('transaction', 'duplicate key')
  return step.mutations.length + secondaries
}

/** Skips a key that is too short to exceed the limit, so that a usual put allocates nothing. */
function readKeyIfLong(reader: ByteReader): Key | undefined {
  const start = reader.skipBytes(PREFIXED_KEY_BYTES_MAX)
  return reader.offset - start > KEY_BYTES_MAX ? keyFromBytes(reader.source.subarray(start, reader.offset)) : undefined
}

function checkStorable(key: Key | undefined): void {
  if (key !== undefined && !isStorableKey(key)) throw malformed('write block', 'a key is too long')
}

/** True if a value may be stored at the key. */
export function isStorableKey(key: Key): boolean {
  return key.length <= KEY_BYTES_MAX || userKeyBytes(key) <= KEY_BYTES_MAX || mayExceedKeyLimit(key)
}

/** The key of the command with index `at`, which must exist. */
export function keyOfCommand(block: Uint8Array, at: number): Key {
  const reader = new ByteReader(block)
  readWriteBlockHeader(reader)
  for (let i = 0; i < at; i++) skipCommand(reader)
  readFlags(reader)
  reader.varint()
  return reader.key(PREFIXED_KEY_BYTES_MAX)
}

/** Adds the keys that the block may write or lock. Other steps only decide or resolve intents. */
export function addWrittenKeys(block: Uint8Array, keys: Key[]): void {
  const reader = new ByteReader(block)
  const { count } = readWriteBlockHeader(reader)
  for (let i = 0; i < count; i++) {
    const flags = readFlags(reader)
    reader.varint()
    const key = reader.key(PREFIXED_KEY_BYTES_MAX)
    skipGuardFields(reader, flags)
    if ((flags & KIND_MASK) === PUT) reader.skipBytes(VALUE_BYTES_MAX)
    const step = (flags & KIND_MASK) === TRANSACTION ? readStep(reader) : undefined
    if (step === undefined || isModify(step)) keys.push(key)
    else if ('mutations' in step)
      for (const mutation of step.mutations) if (mutation.kind !== 'check') keys.push(mutation.key)
  }
}

/** True if any command writes a value. */
export function holdsPut(block: Uint8Array): boolean {
  const reader = new ByteReader(block)
  const { count } = readWriteBlockHeader(reader)
  for (let i = 0; i < count; i++) {
    const flags = readFlags(reader)
    if ((flags & KIND_MASK) === PUT) return true
    reader.varint()
    reader.skipBytes(PREFIXED_KEY_BYTES_MAX)
    skipGuardFields(reader, flags)
    if ((flags & KIND_MASK) === TRANSACTION && needsDiskSpace(readStep(reader))) return true
  }
  return false
}

export interface IntentMemory {
  bytes: number
  /** The positions of the steps that need the memory. */
  readonly rows: number[]
  /** The node or client that coordinates them. */
  readonly coordinator: NodeId
}

/** The memory that a block's transaction steps would hold. Undefined if they would hold none. */
export function intentMemoryOf(block: Uint8Array): IntentMemory | undefined {
  const reader = new ByteReader(block)
  const { count, session } = readWriteBlockHeader(reader)
  let needed: IntentMemory | undefined
  for (let i = 0; i < count; i++) {
    const start = skipCommand(reader)
    if (start === NO_STEP || !addsIntents(reader.source[start]!)) continue
    const step = decodeTransactionStep(new ByteReader(reader.source, start, reader.offset, reader.protocol))
    needed ??= { bytes: 0, rows: [], coordinator: session.nodeId }
    needed.bytes += memoryOfStep(step)
    needed.rows.push(i)
  }
  return needed
}

/** True if a command begins or ends a reservation. Allocates nothing for plain writes. */
export function holdsReservationStep(block: Uint8Array): boolean {
  if (!needsStateAt(block, 0)) return false
  const reader = new ByteReader(block)
  const { count } = readWriteBlockHeader(reader)
  for (let i = 0; i < count; i++) {
    const start = skipCommand(reader)
    if (start !== NO_STEP && isReservationTag(reader.source[start]!)) return true
  }
  return false
}

/** Reads `needsState` from the block at `start`, without the rest of its header. */
function needsStateAt(bytes: Uint8Array, start: number): boolean {
  // Skips the protocol and the epoch. The flag is the lowest bit of the next field.
  let at = start + (bytes[start] === PROTOCOL_REHEARSAL ? 2 : 1)
  while (bytes[at++]! > 0x7f);
  return (bytes[at]! & 1) === 1
}

/** Returns the offset of the command's transaction step, or {@link NO_STEP}. */
function skipCommand(reader: ByteReader): number {
  const flags = readFlags(reader)
  reader.varint()
  reader.skipBytes(PREFIXED_KEY_BYTES_MAX)
  skipGuardFields(reader, flags)
  if ((flags & KIND_MASK) === DELETE) return NO_STEP
  const start = reader.skipBytes(COMMAND_BYTES_MAX)
  return (flags & KIND_MASK) === TRANSACTION ? start : NO_STEP
}

/** The conditions for the timestamps of a block that has only `commit` and `stage` steps. */
export interface CommitBounds {
  readonly epochVersion: number
  /** The newest of the block's `sentAfter` and the lock steps of all its transactions. */
  readonly above: Version
}

/** Undefined if the block holds anything else. */
export function commitBoundsOf(block: Uint8Array): CommitBounds | undefined {
  const reader = new ByteReader(block)
  const { count, epochVersion, sentAfter } = readWriteBlockHeader(reader)
  let above = sentAfter
  for (let i = 0; i < count; i++) {
    const start = skipCommand(reader)
    if (start === NO_STEP || !isCommitTag(block[start]!)) return undefined
    const step = decodeTransactionStep(new ByteReader(block, start, reader.offset, reader.protocol))
    if (!('lockedAt' in step)) return undefined
    above = Math.max(above, step.lockedAt)
  }
  return { epochVersion, above }
}

export function entryHoldsPut(entry: Uint8Array, start: number): boolean {
  const reader = new ByteReader(entry, start)
  readTimestamps(reader)
  while (reader.remaining > 0) if (holdsPut(reader.raw(reader.u32()))) return true
  return false
}

export function readWriteBlockHeader(reader: ByteReader): WriteBlockHeader & { readonly firstSequence: number } {
  reader.stamp()
  if (reader.protocol === PROTOCOL_REHEARSAL) reader.skip(1)
  const epochVersion = reader.varint()
  const countAndFlag = reader.varint()
  const count = Math.floor(countAndFlag / 2)
  const session = { nodeId: reader.varint(), incarnation: reader.varint() }
  const lowestOutstanding = reader.varint()
  const sentAfter = reader.varint()
  const firstSequence = reader.varint()
  if (count * COMMAND_BYTES_MIN > reader.remaining) throw malformed('write block', 'more commands than bytes')
  const needsState = countAndFlag % 2 === 1
  return { epochVersion, count, needsState, session, lowestOutstanding, sentAfter, firstSequence }
}

export interface EntryConditions {
  readonly keys: readonly Key[]
  /** The keys among `keys` whose values are needed too, each up to a length in bytes. */
  readonly modified: ReadonlyMap<Key, number> | undefined
  readonly requests: readonly { readonly key: Key; readonly id: string }[]
  readonly timestamp: Version
}

/**
 * Lists the stored data that an entry depends on, so that it can be read before anything changes.
 * Returns undefined, after reading only block headers, if it depends on nothing.
 */
export function conditionsOf(entry: Uint8Array, start: number): EntryConditions | undefined {
  const reader = new ByteReader(entry, start)
  const { timestamp } = readTimestamps(reader)
  let keys: Key[] | undefined
  let modified: Map<Key, number> | undefined
  const requests: { key: Key; id: string }[] = []
  while (reader.remaining > 0) {
    const length = reader.u32()
    const blockStart = reader.skip(length)
    if (!needsStateAt(entry, blockStart)) continue
    keys ??= []
    for (const command of decodeWriteBlock(entry.subarray(blockStart, blockStart + length)).commands) {
      const { key, guard } = command
      if (guard !== undefined && isConditional(guard)) keys.push(key)
      if (guard?.idempotency !== undefined) requests.push({ key, id: splitIdempotency(guard.idempotency).id })
      if (command.kind !== 'transaction') continue
      const { step } = command
      if (isModify(step)) {
        modified ??= new Map()
        if (!modified.has(key)) keys.push(key)
        modified.set(key, MODIFIED_BYTES_MAX)
      } else if ('mutations' in step) {
        for (const mutation of step.mutations) {
          if (!readsKey(mutation) || modified?.has(mutation.key)) continue
          keys.push(mutation.key)
          if (mutation.kind !== 'add') continue
          modified ??= new Map()
          modified.set(mutation.key, COUNTER_BYTES_MAX)
        }
      }
    }
  }
  return keys && { keys, modified, requests, timestamp }
}

function readsState(step: TransactionStep): boolean {
  if (step instanceof PlainGroup) return false
  return isModify(step) || ('mutations' in step && step.mutations.some(readsKey))
}

function readsKey({ kind, guard }: Mutation): boolean {
  return kind === 'add' || (guard !== undefined && isConditional(guard))
}

export function readFlags(reader: ByteReader): number {
  const flags = reader.varint()
  if (flags > FLAGS || (flags & KIND_MASK) === 0) throw malformed('write block', `command ${flags} is unknown`)
  return flags
}

export function readSequence(reader: ByteReader, before: number): number {
  const zigzag = reader.varint()
  const sequence = before + (zigzag % 2 === 0 ? zigzag / 2 : -(zigzag + 1) / 2)
  if (sequence < 0 || sequence > SEQUENCE_MAX) throw malformed('write block', 'sequence number out of range')
  return sequence
}

function readStep(reader: ByteReader): TransactionStep {
  return decodeTransactionStep(skipStep(reader))
}

/** Reads a step, and leaves the mutations of a {@link PlainGroup} encoded. */
export function readStepLazily(reader: ByteReader): TransactionStep {
  const encoded = skipStep(reader)
  return PlainGroup.tryRead(encoded) ?? decodeTransactionStep(encoded)
}

/** Returns a reader of the step that it has skipped. */
function skipStep(reader: ByteReader): ByteReader {
  const start = reader.skipBytes(COMMAND_BYTES_MAX)
  return new ByteReader(reader.source, start, reader.offset, reader.protocol)
}

/**
 * True if the step needs new disk space. Commits do not: their values arrived as intents. A `touch`
 * replaces a value with the same one, and keeps locks alive. So it goes on while deletes do.
 */
export function needsDiskSpace(step: TransactionStep): boolean {
  if (step.step === 'add') return true
  return (step.step === 'group' || step.step === 'lock') && step.mutations.some(storesValue)
}

function storesValue({ kind }: Mutation): boolean {
  return kind === 'put' || kind === 'add'
}

/**
 * Makes an entry of the blocks. Leaves `headerBytes` free at the front, for its header. A single
 * large block shares its memory with the entry, so it must not change afterwards.
 */
export function joinBlocks(
  headerBytes: number,
  timestamp: Version,
  blocks: readonly Uint8Array[],
  tenMinutesAgo: Version = 0,
): Uint8Array {
  let length = headerBytes + varintBytes(timestamp) + varintBytes(tenMinutesAgo)
  for (const block of blocks) length += BLOCK_LENGTH_BYTES + block.length
  const inPlace = blocks.length === 1 ? tryClaimHeadroom(blocks[0]!, length - blocks[0]!.length) : undefined
  const entry = inPlace ?? entrySlab.allocate(length)
  entry.fill(0, 0, headerBytes)
  let at = writeVarint(entry, writeVarint(entry, headerBytes, timestamp), tenMinutesAgo)
  for (const block of blocks) {
    writeU32(entry, at, block.length)
    if (inPlace === undefined) entry.set(block, at + BLOCK_LENGTH_BYTES)
    at += BLOCK_LENGTH_BYTES + block.length
  }
  return entry
}

export function decodeCommands(entry: Uint8Array, start: number): { timestamp: Version; commands: Command[] } {
  const reader = new ByteReader(entry, start)
  const { timestamp } = readTimestamps(reader)
  const commands: Command[] = []
  while (reader.remaining > 0) commands.push(...decodeWriteBlock(reader.raw(reader.u32())).commands)
  return { timestamp, commands }
}

/** `tenMinutesAgo` is a timestamp at least that old, or 0 if the leader knew none. */
export function readTimestamps(reader: ByteReader): { timestamp: Version; tenMinutesAgo: Version } {
  const timestamp = reader.varint()
  if (timestamp === 0) throw malformed('write block', 'an entry without a timestamp')
  return { timestamp, tenMinutesAgo: reader.varint() }
}

function writeVarint(target: Buffer, offset: number, value: number): number {
  let at = offset
  let rest = value
  while (rest > 0x7f) {
    target[at++] = (rest & 0x7f) | 0x80
    rest = Math.floor(rest / 128)
  }
  target[at++] = rest
  return at
}
