import type { Buffer } from 'node:buffer'
import {
  ByteReader,
  compareKeyAt,
  hasDuplicateHash,
  hasDuplicateKey,
  type Key,
  keyAt,
  seededHashOfBytes,
  type Version,
} from '@cordillera/base'
import type { Span } from '../descriptors/descriptor.js'
import { KEY_BYTES_MAX, PREFIXED_KEY_BYTES_MAX, VALUE_BYTES_MAX, WHOLE_BATCH_LIMITS } from '../limits.js'
import { DELETED, MvccWrite } from './mvcc-write.js'
import { decodeTransactionStep, GROUP_TAG, type Mutation } from './transaction-command.js'
import { DELETE, PUT } from './write-guard.js'

/**
 * Each mutation has `count` numbers in {@link PlainGroup.offsets}, at these positions. The value of
 * a delete ends at `DELETED`.
 */
export const OFFSETS = { keyStart: 0, keyEnd: 1, valueStart: 2, valueEnd: 3, count: 4 } as const

/**
 * A `group` step that only puts and deletes, without guards or a ticket, as most batches do.
 *
 * Its keys stay in the bytes of the log entry, so that a replica can check and apply it without
 * making a string and several objects for each. It can still be used like any other `group`.
 */
export class PlainGroup {
  readonly step = 'group'
  readonly source: Buffer
  /** The same bytes, for reading keys by words. */
  readonly words: DataView
  /** Where each mutation lies in `source`; see {@link OFFSETS}. */
  readonly offsets: readonly number[]
  readonly hasDeletes: boolean
  readonly #encoded: ByteReader
  #mutations: readonly Mutation[] | undefined

  /**
   * Reads an encoded step, and does not move `encoded`. Returns undefined unless the step is a plain
   * group. Throws `CORRUPT` only where {@link decodeTransactionStep} would.
   */
  static tryRead(encoded: ByteReader): PlainGroup | undefined {
    const reader = new ByteReader(encoded.source, encoded.offset, encoded.offset + encoded.remaining)
    const count = reader.u8() === GROUP_TAG ? reader.varint() : 0
    if (count === 0 || count > Math.min(reader.remaining, WHOLE_BATCH_LIMITS.operationsMax)) return undefined
    const offsets = new Array<number>(count * OFFSETS.count)
    let hasDeletes = false
    for (let at = 0; at < offsets.length; at += OFFSETS.count) {
      const flags = reader.u8()
      const isDelete = flags === DELETE
      if (!isDelete && flags !== PUT) return undefined
      const keyStart = reader.skipBytes(PREFIXED_KEY_BYTES_MAX)
      // Whether a longer key may be stored depends on its keyspace.
      if (reader.offset - keyStart > KEY_BYTES_MAX) return undefined
      offsets[at + OFFSETS.keyStart] = keyStart
      offsets[at + OFFSETS.keyEnd] = reader.offset
      offsets[at + OFFSETS.valueStart] = isDelete ? 0 : reader.skipBytes(VALUE_BYTES_MAX)
      offsets[at + OFFSETS.valueEnd] = isDelete ? DELETED : reader.offset
      hasDeletes ||= isDelete
    }
    return reader.remaining === 0 ? new PlainGroup(encoded, offsets, hasDeletes) : undefined
  }

  private constructor(encoded: ByteReader, offsets: readonly number[], hasDeletes: boolean) {
    const { source } = encoded
    this.source = source
    this.words = new DataView(source.buffer, source.byteOffset, source.length)
    this.offsets = offsets
    this.hasDeletes = hasDeletes
    this.#encoded = encoded
  }

  get length(): number {
    return this.offsets.length / OFFSETS.count
  }

  /** Decoded on first use. */
  get mutations(): readonly Mutation[] {
    this.#mutations ??= (decodeTransactionStep(this.#encoded) as Pick<PlainGroup, 'mutations'>).mutations
    return this.#mutations
  }

  keyAt(index: number): Key {
    const at = index * OFFSETS.count
    return keyAt(this.source, this.offsets[at + OFFSETS.keyStart]!, this.offsets[at + OFFSETS.keyEnd]!)
  }

  isDeleteAt(index: number): boolean {
    return this.offsets[index * OFFSETS.count + OFFSETS.valueEnd] === DELETED
  }

  writeAt(index: number, version: Version): MvccWrite {
    const { source, offsets } = this
    const at = index * OFFSETS.count
    const [start, end] = [offsets[at + OFFSETS.valueStart]!, offsets[at + OFFSETS.valueEnd]!]
    return new MvccWrite(this.keyAt(index), version, source, start, end)
  }

  isWithin({ start, end }: Span): boolean {
    const { source, offsets } = this
    for (let at = 0; at < offsets.length; at += OFFSETS.count) {
      const keyStart = offsets[at + OFFSETS.keyStart]!
      const keyEnd = offsets[at + OFFSETS.keyEnd]!
      if (compareKeyAt(source, keyStart, keyEnd, start) < 0) return false
      if (end !== null && compareKeyAt(source, keyStart, keyEnd, end) >= 0) return false
    }
    return true
  }

  /** Puts the `seededHashOfKey` of each key into `hashes`, which must have room for them. */
  hashKeys(hashes: Int32Array, seed: number): Int32Array {
    const { words, offsets } = this
    for (let i = 0, at = 0; at < offsets.length; i++, at += OFFSETS.count)
      hashes[i] = seededHashOfBytes(words, offsets[at + OFFSETS.keyStart]!, offsets[at + OFFSETS.keyEnd]!, seed)
    return hashes
  }

  hasDuplicateKey(): boolean {
    const { length } = this
    return length > 1 && hasDuplicateHash(this.hashKeys(new Int32Array(length), 0)) && hasDuplicateKey(this.mutations)
  }
}

/** The writes of one log entry. */
export type EntryWrites = readonly MvccWrite[] | PlainWrites

/** The writes of an entry that has only plain groups. The first iteration decodes them. */
export class PlainWrites implements Iterable<MvccWrite> {
  /** In the order of their versions. */
  readonly groups: { readonly group: PlainGroup; readonly version: Version }[] = []
  length = 0
  #decoded: MvccWrite[] | undefined

  add(group: PlainGroup, version: Version): void {
    this.#decoded = undefined
    this.groups.push({ group, version })
    this.length += group.length
  }

  [Symbol.iterator](): Iterator<MvccWrite> {
    if (this.#decoded === undefined) {
      this.#decoded = []
      for (const { group, version } of this.groups)
        for (let i = 0; i < group.length; i++) this.#decoded.push(group.writeAt(i, version))
    }
    return this.#decoded.values()
  }
}
