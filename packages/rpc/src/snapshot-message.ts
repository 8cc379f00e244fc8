import type { RangeId, ReplicaId } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'

/**
 * The messages of a snapshot stream. The sender makes an offer, then sends one chunk per credit
 * that the receiver grants. The stream is over when the sender cancels it, the receiver ends it, or
 * the connection is lost. It cannot be resumed.
 */
export type SnapshotMessage = SnapshotOffer | SnapshotChunk | SnapshotCancelled | SnapshotCredit | SnapshotEnded

interface StreamMessage {
  /** Chosen by the sender, and unique within the connection. */
  readonly streamId: number
}

export interface SnapshotOffer extends StreamMessage {
  readonly kind: 'snapshot-offer'
  readonly rangeId: RangeId
  readonly from: ReplicaId
  readonly to: ReplicaId
  /** The range's span at the time of the offer. */
  readonly span: Span
  /** Approximate size on disk; 0 if unknown. */
  readonly bytes: number
  /** The range lacks a copy until this snapshot is installed. */
  readonly isRepair: boolean
}

export interface SnapshotChunk extends StreamMessage {
  readonly kind: 'snapshot-chunk'
  readonly chunk: Uint8Array
}

export interface SnapshotCancelled extends StreamMessage {
  readonly kind: 'snapshot-cancelled'
}

export interface SnapshotCredit extends StreamMessage {
  readonly kind: 'snapshot-credit'
  /** The number of additional chunks that the sender may send. 0 while queued or installing. */
  readonly chunks: number
}

/** `installed` implies durable. `unwanted` means that the receiver does not need the snapshot. */
export interface SnapshotEnded extends StreamMessage {
  readonly kind: 'snapshot-ended'
  readonly outcome: SnapshotOutcome
}

export type SnapshotOutcome = 'installed' | 'unwanted' | 'failed'
