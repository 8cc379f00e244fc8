import { assert, type ByteReader, type ByteWriter, CordilleraError, type Key, type Version } from '@cordillera/base'
import { DeletionTimes } from './deletion-times.js'
import { type Span, spanContains } from './descriptor.js'
import { PREFIXED_KEY_BYTES_MAX } from './limits.js'
import {
  type Mutation,
  readMutation,
  readTransactionId,
  type TransactionId,
  valueLengthOf,
  writeMutation,
  writeTransactionId,
} from './transaction-command.js'

/**
 * The locks and the records of transactions in one range: a part of its replicated state, and of what it remembers.
 *
 * A *lock* stands at a key that a transaction is to change, with the change, until the transaction is decided and that is known
 * there. Several may stand at one key: those of transactions that write it whatever it holds. A *record* stands at the transaction's home, its first key, from that key's lock until every other lock is gone: what
 * it says is what the transaction came to. Both lie where their keys do, and move with them.
 */

/** Keys and values of all locks and records of a range. */
export const TRANSACTIONS_BYTES_MAX = 32 << 20

export interface Intent {
  readonly transaction: TransactionId
  readonly primaryKey: Key
  /** What is to happen to the key. The value is a view of the entry, or the bytes, that brought it. */
  readonly mutation: Mutation
  /** The version of the command that locked it: whatever the transaction comes to has a higher one. */
  readonly since: Version
  /** Of the change, which has committed and waits for others that may come before it; 0: its transaction is undecided, as far as is known here. */
  readonly version: Version
  /** No other lock joins those of the key: one of them wants it for itself, or somebody waits for it to be free. */
  readonly isLast: boolean
}

export interface TransactionRecord {
  readonly transaction: TransactionId
  readonly primaryKey: Key
  /** Every other key that it may have locked. */
  readonly secondaryKeys: readonly Key[]
  /** `staged`: it will commit at this version, or not at all. */
  readonly state: 'pending' | 'committed' | 'aborted' | 'staged'
  /** Of everything that it wrote, or is to write; 0 while it is pending, and when it was aborted. */
  readonly version: Version
}

/** Most ranges know of no transaction: thousands of them share this, in which nothing is ever put. */
const NONE = new Map<string, never>()
const UNLOCKED: readonly Intent[] = []

export class TransactionTable {
  #intents: Map<Key, readonly Intent[]> = NONE
  #records: Map<string, TransactionRecord> = NONE
  #deletions = new DeletionTimes()
  #bytes = 0
  #changes = 0

  /** Neither locks nor records. */
  get isEmpty(): boolean {
    return this.#intents.size === 0 && this.#records.size === 0
  }

  /** Whether any key is locked. */
  get hasIntents(): boolean {
    return this.#intents.size > 0
  }

  /** Of keys and values, roughly. */
  get bytes(): number {
    return this.#bytes
  }

  /** Grows with every change. */
  get changes(): number {
    return this.#changes
  }

  /** Not before the key was last deleted; 0: it surely never was. */
  deletedAt(key: Key): Version {
    return this.#deletions.of(key)
  }

  noteDeletion(key: Key, version: Version): void {
    this.#deletions.note(key, version)
    this.#changes++
  }

  /** In the order in which they were locked; what is returned does not change. */
  intentsOf(key: Key): readonly Intent[] {
    // Where nothing is locked, as mostly, no key is hashed.
    return this.#intents.size === 0 ? UNLOCKED : (this.#intents.get(key) ?? UNLOCKED)
  }

  /** All of them, those of a key one behind the other. */
  *intents(): Iterable<Intent> {
    for (const intents of this.#intents.values()) yield* intents
  }

  records(): Iterable<TransactionRecord> {
    return this.#records.values()
  }

  recordOf(transaction: TransactionId): TransactionRecord | undefined {
    return this.#records.get(idOf(transaction))
  }

  addIntent(intent: Intent): void {
    const { key } = intent.mutation
    const held = this.#intents.get(key)
    assert(
      !held?.some((other) => isSameTransaction(other.transaction, intent.transaction)),
      'a key is locked once by one',
    )
    if (this.#intents === NONE) this.#intents = new Map()
    this.#intents.set(key, held === undefined ? [intent] : [...held, intent])
    this.#bytes += intentBytes(intent)
    this.#changes++
  }

  removeIntent(intent: Intent): void {
    const { key } = intent.mutation
    const held = this.intentsOf(key)
    const left = held.filter((other) => other !== intent)
    assert(left.length < held.length, 'a lock that is removed is held')
    if (left.length === 0) this.#intents.delete(key)
    else this.#intents.set(key, left)
    this.#bytes -= intentBytes(intent)
    this.#changes++
  }

  /** Whether the key is locked. If so no other lock joins from now on: it is free once those are gone. */
  closeIfLocked(key: Key): boolean {
    const held = this.intentsOf(key)
    if (held.length === 0) return false
    if (held[0]!.isLast) return true
    this.#intents.set(
      key,
      held.map((intent) => ({ ...intent, isLast: true })),
    )
    this.#changes++
    return true
  }

  /** Adds the record, or takes the place of the one that there is. */
  setRecord(record: TransactionRecord): void {
    this.removeRecord(record.transaction)
    if (this.#records === NONE) this.#records = new Map()
    this.#records.set(idOf(record.transaction), record)
    this.#bytes += recordBytes(record)
    this.#changes++
  }

  removeRecord(transaction: TransactionId): void {
    const record = this.recordOf(transaction)
    if (record === undefined) return
    this.#records.delete(idOf(transaction))
    this.#bytes -= recordBytes(record)
    this.#changes++
  }

  /** What lies in the span, in a memory of its own. */
  within(span: Span): TransactionTable {
    const part = new TransactionTable()
    part.#deletions = this.#deletions.unite(this.#deletions)
    for (const intent of this.intents()) if (spanContains(span, intent.mutation.key)) part.addIntent(intent)
    for (const record of this.#records.values()) if (spanContains(span, record.primaryKey)) part.setRecord(record)
    return part
  }

  /** Both, of spans that do not overlap. */
  unite(other: TransactionTable): TransactionTable {
    const united = new TransactionTable()
    united.#deletions = this.#deletions.unite(other.#deletions)
    for (const one of [this, other]) {
      for (const intent of one.intents()) united.addIntent(intent)
      for (const record of one.#records.values()) united.setRecord(record)
    }
    return united
  }

  /**
   * `varint count, count × lock (transaction, bytes home, varint since, varint version, u8 isLast, mutation), varint count, count × record (transaction,
   * bytes home, u8 state, varint version, varint count, count × key)`, then deletion times.
   */
  encode(writer: ByteWriter): void {
    const intents = [...this.intents()]
    writer.varint(intents.length)
    for (const { transaction, primaryKey, mutation, since, version, isLast } of intents) {
      writeTransactionId(writer, transaction)
      writer
        .key(primaryKey)
        .varint(since)
        .varint(version)
        .u8(isLast ? 1 : 0)
      writeMutation(writer, mutation)
    }
    writer.varint(this.#records.size)
    for (const { transaction, primaryKey, secondaryKeys, state, version } of this.#records.values()) {
      writeTransactionId(writer, transaction)
      writer.key(primaryKey).u8(STATES.indexOf(state)).varint(version).varint(secondaryKeys.length)
      for (const key of secondaryKeys) writer.key(key)
    }
    this.#deletions.encode(writer)
  }

  /** Throws `CORRUPT`. Values are views of what is read. */
  static decode(reader: ByteReader): TransactionTable {
    const dedupTable = new TransactionTable()
    const intents = reader.varint()
    for (let i = 0; i < intents; i++) {
      const transaction = readTransactionId(reader)
      const primaryKey = readKey(reader)
      const since = reader.varint()
      const version = reader.varint()
      const isLast = reader.u8() === 1
      const mutation = readMutation(reader)
      if (dedupTable.intentsOf(mutation.key).some((intent) => isSameTransaction(intent.transaction, transaction)))
        throw malformed('a key that one transaction has locked twice')
      dedupTable.addIntent({ transaction, primaryKey, since, version, isLast, mutation })
    }
    const records = reader.varint()
    for (let i = 0; i < records; i++) {
      const transaction = readTransactionId(reader)
      const primaryKey = readKey(reader)
      const state = STATES[reader.u8()]
      if (state === undefined) throw malformed('an unknown state')
      const version = reader.varint()
      const secondaryKeys: Key[] = []
      const count = reader.varint()
      for (let k = 0; k < count; k++) secondaryKeys.push(readKey(reader))
      dedupTable.setRecord({ transaction, primaryKey, state, version, secondaryKeys })
    }
    dedupTable.#deletions = DeletionTimes.decode(reader)
    dedupTable.#changes = 0
    return dedupTable
  }
}

/** One transaction's name, for maps. */
export function idOf({ nodeId, incarnation, sequence }: TransactionId): string {
  return `${nodeId}.${incarnation}.${sequence}`
}

export function isSameTransaction(a: TransactionId, b: TransactionId): boolean {
  return a.sequence === b.sequence && a.nodeId === b.nodeId && a.incarnation === b.incarnation
}

const STATES = ['pending', 'committed', 'aborted', 'staged'] as const
/** Of a lock or a record, besides its keys and values. */
const OVERHEAD_BYTES = 64

function intentBytes({ primaryKey, mutation }: Intent): number {
  return OVERHEAD_BYTES + primaryKey.length + mutation.key.length + valueLengthOf(mutation)
}

function recordBytes({ primaryKey, secondaryKeys }: TransactionRecord): number {
  let bytes = OVERHEAD_BYTES + primaryKey.length
  for (const key of secondaryKeys) bytes += key.length
  return bytes
}

function readKey(reader: ByteReader): Key {
  return reader.key(PREFIXED_KEY_BYTES_MAX)
}

function malformed(what: string): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: `malformed memory of transactions: ${what}` })
}
