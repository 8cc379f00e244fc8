import { type ByteReader, ByteWriter, CordilleraError, type Key, type Version } from '@cordillera/base'
import { BATCH_BYTES_MAX, PREFIXED_KEY_BYTES_MAX, VALUE_BYTES_MAX } from './limits.js'
import { Write } from './write.js'
import {
  DELETE,
  isConditional,
  KIND_MASK,
  PUT,
  readGuardFields,
  type Session,
  type WriteGuard,
  writeGuardFields,
} from './write-guard.js'

/**
 * The commands of which transactions are made, and their byte layout. What they do is in `apply-transaction.ts`, why it is
 * right in `decisions/0003-transactions.md`.
 *
 * The body of a command is `u8 step`, then: group: `varint count, count × mutation`; lock: `transaction, varint begunAfter,
 * bytes home, varint count, count × mutation, varint count, count × key`; commit, forget, stage: `transaction`; abort: `transaction, varint begunAfter`; resolve:
 * `transaction, varint version, varint count, count × key`; recall: nothing. A transaction is `varint nodeId, varint
 * incarnation, varint sequence`; a mutation `u8 kind | guards, key, guards, [bytes value]`.
 */

/** The number of the operation that begins it, in the session of its coordinator: never used again. */
export interface TransactionId extends Session {
  readonly sequence: number
}

/** What a transaction does to a key; `check` alone wants that the guard holds. */
export type Mutation =
  | { readonly kind: 'put'; readonly key: Key; readonly value: Uint8Array; readonly guard?: WriteGuard | undefined }
  | { readonly kind: 'delete' | 'check'; readonly key: Key; readonly guard?: WriteGuard }

/** A put as it was read: its value stays where it lies, and a view is made for whoever asks for it. */
class ReadPut {
  readonly kind = 'put'
  readonly #source: Uint8Array
  readonly #start: number
  readonly #end: number

  constructor(
    readonly key: Key,
    readonly guard: WriteGuard | undefined,
    source: Uint8Array,
    start: number,
    end: number,
  ) {
    this.#source = source
    this.#start = start
    this.#end = end
  }

  get value(): Uint8Array {
    return this.#source.subarray(this.#start, this.#end)
  }

  get valueLength(): number {
    return this.#end - this.#start
  }

  writeAt(version: Version): Write {
    return Write.within(this.key, version, this.#source, this.#start, this.#end, this.guard?.ttlMs)
  }
}

/** What the mutation does, at a version. */
export function writeOf(mutation: Exclude<Mutation, { kind: 'check' }>, version: Version): Write {
  if (mutation instanceof ReadPut) return mutation.writeAt(version)
  const { key, guard } = mutation
  return Write.of(key, version, mutation.kind === 'put' ? mutation.value : undefined, guard?.ttlMs)
}

/** Of what it puts. */
export function valueLengthOf(mutation: Mutation): number {
  if (mutation instanceof ReadPut) return mutation.valueLength
  return mutation.kind === 'put' ? mutation.value.length : 0
}

/** Whether it writes the key whatever that holds. */
export function isBlind({ kind, guard }: Mutation): boolean {
  return kind !== 'check' && (guard === undefined || !isConditional(guard))
}

export type TransactionStep =
  /** All of the mutations, which lie in one range, or none, at one version. */
  | { readonly step: 'group'; readonly mutations: readonly Mutation[] }
  /**
   * Locks the mutations' keys, which lie in one range, for the transaction, if all of their guards hold; or none of them. `primaryKey` is
   * where the transaction's record is; the lock of that key begins it, and names all others, those beside it included, in
   * `secondaryKeys`.
   */
  | {
      readonly step: 'lock'
      readonly transaction: TransactionId
      /** A timestamp that was given out before the transaction began. */
      readonly begunAfter: Version
      readonly primaryKey: Key
      readonly mutations: readonly Mutation[]
      readonly secondaryKeys: readonly Key[]
    }
  /** At home. If the transaction commits, it is at the version of this command. */
  | { readonly step: 'stage'; readonly transaction: TransactionId }
  /**
   * At home. The transaction takes effect, at the version that it was staged with, or else of this command, unless it
   * was aborted.
   */
  | { readonly step: 'commit'; readonly transaction: TransactionId }
  /** At home. It never takes effect, unless it has. */
  | {
      readonly step: 'abort'
      readonly transaction: TransactionId
      /** As in a lock; 0 where it is not known. */
      readonly begunAfter: Version
    }
  /** What the keys, which lie in one range, are locked with takes effect at `version`; with 0, not at all. */
  | {
      readonly step: 'resolve'
      readonly transaction: TransactionId
      readonly version: Version
      readonly keys: readonly Key[]
    }
  /** At home. All of its locks are resolved. */
  | { readonly step: 'forget'; readonly transaction: TransactionId }
  /** What the operation with the command's idempotency id has come to; `aborted` where none is known. Changes nothing. */
  | { readonly step: 'recall' }

const STEPS = ['group', 'lock', 'commit', 'abort', 'resolve', 'forget', 'recall', 'stage'] as const
const CHECK = 3
export const TRANSACTION_BODY_BYTES_MAX = 2 * BATCH_BYTES_MAX

/** A buffer of its own. */
export function encodeTransactionStep(step: TransactionStep): Uint8Array {
  const writer = new ByteWriter(128)
  writer.u8(STEPS.indexOf(step.step))
  if (step.step === 'group') {
    writer.varint(step.mutations.length)
    for (const mutation of step.mutations) writeMutation(writer, mutation)
    return writer.take()
  }
  if (step.step === 'recall') return writer.take()
  writeTransactionId(writer, step.transaction)
  if (step.step === 'lock') {
    writer.varint(step.begunAfter).key(step.primaryKey).varint(step.mutations.length)
    for (const mutation of step.mutations) writeMutation(writer, mutation)
    writeKeys(writer, step.secondaryKeys)
  } else if (step.step === 'abort') writer.varint(step.begunAfter)
  else if (step.step === 'resolve') writeKeys(writer.varint(step.version), step.keys)
  return writer.take()
}

/** Values are views of what is read. Throws `CORRUPT` unless the reader holds exactly one step. */
export function decodeTransactionStep(reader: ByteReader): TransactionStep {
  const step = STEPS[reader.u8()]
  if (step === undefined) throw malformed('an unknown step')
  const decoded = decodeBody(reader, step)
  reader.end()
  return decoded
}

function decodeBody(reader: ByteReader, step: (typeof STEPS)[number]): TransactionStep {
  if (step === 'group') {
    return { step, mutations: readMutations(reader) }
  }
  if (step === 'recall') return { step }
  const transaction = readTransactionId(reader)
  if (step === 'resolve') return { step, transaction, version: reader.varint(), keys: readList(reader, readKey) }
  if (step === 'abort') return { step, transaction, begunAfter: reader.varint() }
  if (step !== 'lock') return { step, transaction }
  const begunAfter = reader.varint()
  const primaryKey = reader.key(PREFIXED_KEY_BYTES_MAX)
  const mutations = readMutations(reader)
  return { step, transaction, begunAfter, primaryKey, mutations, secondaryKeys: readList(reader, readKey) }
}

/** The keys besides the command's own that must lie in its range. */
export function keysOfStep(step: TransactionStep): readonly Key[] {
  if (step.step === 'resolve') return step.keys
  return step.step === 'group' || step.step === 'lock' ? step.mutations.map(({ key }) => key) : []
}

function writeKeys(writer: ByteWriter, keys: readonly Key[]): void {
  writer.varint(keys.length)
  for (const key of keys) writer.key(key)
}

function readMutations(reader: ByteReader): Mutation[] {
  const mutations = readList(reader, readMutation)
  if (mutations.length === 0) throw malformed('no mutation')
  if (!isAscending(mutations) && new Set(mutations.map(({ key }) => key)).size < mutations.length)
    throw malformed('a key that comes twice')
  return mutations
}

/** As most come, and no key twice then. */
function isAscending(mutations: readonly Mutation[]): boolean {
  for (let i = 1; i < mutations.length; i++) if (mutations[i]!.key <= mutations[i - 1]!.key) return false
  return true
}

export function writeTransactionId(writer: ByteWriter, { nodeId, incarnation, sequence }: TransactionId): void {
  writer.varint(nodeId).varint(incarnation).varint(sequence)
}

export function readTransactionId(reader: ByteReader): TransactionId {
  const id = { nodeId: reader.varint(), incarnation: reader.varint(), sequence: reader.varint() }
  if (id.nodeId === 0) throw malformed('a transaction of nobody')
  return id
}

export function writeMutation(writer: ByteWriter, mutation: Mutation): void {
  const { kind, key, guard } = mutation
  writeGuardFields(writer, kind === 'put' ? PUT : kind === 'delete' ? DELETE : CHECK, guard, () => writer.key(key))
  if (kind === 'put') writer.bytes(mutation.value)
}

export function readMutation(reader: ByteReader): Mutation {
  const flags = reader.u8()
  const kind = flags & KIND_MASK
  const key = readKey(reader)
  const guard = readGuardFields(reader, flags)
  if (guard?.idempotency !== undefined || kind === 0) throw malformed(`mutation ${flags} is unknown`)
  if (kind === PUT) {
    const start = reader.skipBytes(VALUE_BYTES_MAX)
    return new ReadPut(key, guard, reader.source, start, reader.offset)
  }
  const named = { kind: kind === DELETE ? 'delete' : 'check', key } as const
  return guard === undefined ? named : { guard, ...named }
}

function readKey(reader: ByteReader): Key {
  return reader.key(PREFIXED_KEY_BYTES_MAX)
}

function readList<Item>(reader: ByteReader, read: (reader: ByteReader) => Item): Item[] {
  const count = reader.varint()
  if (count > reader.remaining) throw malformed('more of something than bytes')
  const items: Item[] = []
  for (let i = 0; i < count; i++) items.push(read(reader))
  return items
}

function malformed(what: string): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: `malformed transaction: ${what}` })
}
