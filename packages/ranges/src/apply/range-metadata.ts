import { ByteReader, ByteWriter } from '@cordillera/base'
import {
  type ChangeRecording,
  readRecording,
  recordingWithin,
  uniteRecordings,
  writeRecording,
} from '../changes/change-recording.js'
import type { Span } from '../descriptors/descriptor.js'
import { type DedupLimits, DedupTable } from './dedup-table.js'
import { TransactionTable } from './transaction-table.js'

/**
 * The replicated state of a range besides its keys. It lives in memory, and is flushed, split,
 * merged and sent in snapshots as a whole.
 *
 * Invariant: the same entries produce the same encoding, byte for byte, on every replica.
 */
export class RangeMetadata {
  #recording: ChangeRecording | undefined
  #recordingChanges = 0

  constructor(
    readonly dedupTable = new DedupTable(),
    readonly transactions = new TransactionTable(),
    recording?: ChangeRecording,
  ) {
    this.#recording = recording
  }

  /** A counter that grows with every change. */
  get changes(): number {
    return this.dedupTable.changes + this.transactions.changes + this.#recordingChanges
  }

  /** The watched spans whose changes the range records, if there are any. */
  get recording(): ChangeRecording | undefined {
    return this.#recording
  }

  set recording(recording: ChangeRecording | undefined) {
    this.#recording = recording
    this.#recordingChanges++
  }

  /** The encoding has no checksum. The state store adds one. */
  encode(protocol: number): Uint8Array {
    const writer = new ByteWriter(256 + this.transactions.bytes, protocol)
    this.dedupTable.write(writer.stamp())
    this.transactions.encode(writer)
    if (this.#recording !== undefined) writeRecording(writer, this.#recording)
    return writer.take()
  }

  static decode(bytes: Uint8Array, limits?: DedupLimits): RangeMetadata {
    const reader = new ByteReader(bytes).stamp()
    const dedupTable = DedupTable.read(reader, limits)
    const transactions = TransactionTable.decode(reader)
    const recording = reader.remaining > 0 ? readRecording(reader) : undefined
    reader.end()
    return new RangeMetadata(dedupTable, transactions, recording)
  }

  /** A copy for one half of a split. It has all outcomes, but only the intents in `span`. */
  copyWithin(span: Span): RangeMetadata {
    const recording = recordingWithin(this.#recording, span)
    return new RangeMetadata(this.dedupTable.copy(), this.transactions.within(span), recording)
  }

  /** The metadata of a merged range. */
  unite(other: RangeMetadata): RangeMetadata {
    return new RangeMetadata(
      this.dedupTable.unite(other.dedupTable),
      this.transactions.unite(other.transactions),
      uniteRecordings(this.#recording, other.#recording),
    )
  }
}
