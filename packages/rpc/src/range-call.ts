import type { Key, LogIndex, NodeId, RangeId, ReplicaId, Term, Version } from '@cordillera/base'
import type { Descriptor, ScanPage, TransactionId, TransactionRecord, VersionedValue } from '@cordillera/ranges'

/**
 * What a gateway asks of the replica that leads a range, here or on another node. One request carries everything that
 * one gateway had for one range in one turn; one reply answers all of it.
 */
export type RangeRequest = WriteRequest | ReadRequest | ScanRequest | TimestampsRequest | IndexRequest | OutcomeRequest

/** Commands to propose, in order, as one write block of `@cordillera/ranges` (which carries the epoch). */
export interface WriteRequest {
  readonly kind: 'write'
  readonly rangeId: RangeId
  /** Commands in the block. */
  readonly count: number
  readonly block: Uint8Array
  /** Between nodes that have replicas of the system range. */
  readonly piggyback?: TimestampPiggyback
}

/**
 * What may save a range's leader its question to the oracle (`replicas/src/piggybacked-timestamps.ts`). Either the oracle is beside the sender:
 * `first` and the `count - 1` behind it are the write's timestamps, given out in `term` as it left, if the receiver's replica of the
 * system range is `replicaId`, and still in that term. Or `first` is 0, and it is an {@link Asker} for the oracle beside the receiver.
 */
export interface TimestampPiggyback extends Asker {
  readonly first: Version
}

/**
 * Reads of the versions at the timestamp `at`; linearizable reads of the newest ones when it is 0. The reply may hold
 * fewer values than keys; ask again for the rest.
 */
export interface ReadRequest {
  readonly kind: 'read'
  readonly rangeId: RangeId
  readonly epochVersion: number
  readonly at: Version
  /** A follower may serve it, from a state that it asks the leader about: see {@link IndexRequest}. */
  readonly byFollower: boolean
  readonly keys: readonly Key[]
  /** Where the asking node has a replica of the range. */
  readonly asker?: Asker
}

/**
 * The asking node's own replica of a range, and its term as the request left. By it a voter that still knows the leader's term
 * confirms the leadership: what asks needs no round of its own.
 */
export interface Asker {
  readonly replicaId: ReplicaId
  readonly term: Term
}

/** A scan within one range, as {@link ReadRequest}: `start` inclusive, `end` exclusive, both within the range's span. */
export interface ScanRequest {
  readonly kind: 'scan'
  readonly rangeId: RangeId
  readonly epochVersion: number
  readonly at: Version
  readonly byFollower: boolean
  readonly start: Key
  readonly end: Key | null
  readonly reverse: boolean
  readonly limit: number
  /** Ends the page early; at least one entry is returned all the same. Keys and values count. */
  readonly bytesMax: number
  /** False: values come back empty. */
  readonly values: boolean
}

/**
 * Asks the oracle, beside the leader of the system range, for `count` timestamps in a row; with 0 only for the news.
 * It also is the asking node's report on its snapshots.
 */
export interface TimestampsRequest {
  readonly kind: 'timestamps'
  readonly rangeId: RangeId
  /** Who asks. */
  readonly nodeId: NodeId
  /**
   * The asking node's own replica of the system range, and its term as the request left, 0 and 0 without one. A voter that
   * still knows the oracle's term confirms its leadership by that.
   */
  readonly replicaId: ReplicaId
  readonly term: Term
  readonly count: number
  /** No snapshot that is open on the node, or that it will ever open, is below. 2^53-1: it has none, and leaves. */
  readonly oldestSnapshot: Version
  /** Whether one is open there, or asked for by this. A node without any is waited for only briefly when it falls silent. */
  readonly hasSnapshots: boolean
}

/**
 * A follower asks the leader how far it must have applied to serve reads at `at` (0: of the newest) that it had before it
 * asked (thesis 6.4). The leader confirms its leadership, and raises its floor to `at`, as for a read of its own.
 */
export interface IndexRequest {
  readonly kind: 'index'
  readonly rangeId: RangeId
  readonly at: Version
}

/**
 * What a transaction has come to, at its home, as {@link ReadRequest}: by a timestamp, it does not take effect at or below that
 * any more unless the answer says so.
 */
export interface OutcomeRequest {
  readonly kind: 'outcome'
  readonly rangeId: RangeId
  readonly epochVersion: number
  readonly at: Version
  readonly primaryKey: Key
  readonly transaction: TransactionId
}

export type RangeReply =
  | WrittenReply
  | ValuesReply
  | ScannedReply
  | TimestampsReply
  | IndexedReply
  | DecidedReply
  | RefusedReply
  | UnknownReply

/** All commands of the block are committed and applied: an outcome a command (see `outcomeKind` of ranges), in order. */
export interface WrittenReply {
  readonly kind: 'written'
  readonly outcomes: readonly number[]
}

/** `first` and the `count - 1` behind it are the asker's alone; with a count of 0 all issued so far are below `first`. */
export interface TimestampsReply {
  readonly kind: 'timestamps'
  readonly first: Version
  /** What no snapshot can see any more may be collected: versions superseded at or below. Never goes back. */
  readonly safePoint: Version
}

export interface IndexedReply {
  readonly kind: 'indexed'
  readonly index: LogIndex
}

/** `absent`: it has no record (yet, or any more). `version` is 0 unless it is committed or staged. */
export interface DecidedReply {
  readonly kind: 'decided'
  readonly state: TransactionRecord['state'] | 'absent'
  readonly version: Version
}

/**
 * A value a key, in order; undefined for absent. Values of the first keys alone when all would be too large for a
 * reply, but of one key at least: ask again for the rest.
 */
export interface ValuesReply {
  readonly kind: 'values'
  readonly values: readonly (VersionedValue | undefined)[]
}

export interface ScannedReply extends ScanPage {
  readonly kind: 'scanned'
}

/**
 * Surely nothing was, or ever will be, written by this request; it may be sent again.
 *
 * `not-leader`: `leader` is the node believed to lead (0 unknown). `no-range`: this node has no
 * such replica. `epoch-mismatch`: the span changed; `descriptors` are the ranges now there.
 * `overloaded`: too much is waiting. `lost`: the proposal was replaced by another leader's entry.
 * `closing`: the node shuts down. `snapshot-expired`: the versions at the timestamp may be
 * collected already. `not-ready`: the leader cannot issue timestamps yet. `merging`: the range is
 * about to become part of its neighbour, or to go on as it was. `disk-full`: a quorum of the
 * range's stores has too little room for it; it may still accept deletes. `no-timestamps`: the
 * oracle has not answered this leader for seconds. `damaged`: the first key of the read, or
 * something in the scanned span, is damaged on this node, and no other replica can take over.
 * `unreadable`: as `damaged`, but a later try may succeed.
 */
export interface RefusedReply {
  readonly kind: 'refused'
  readonly reason: RefusalReason
  readonly leader: NodeId
  readonly descriptors: readonly Descriptor[]
}

export type RefusalReason =
  | 'not-leader'
  | 'no-range'
  | 'epoch-mismatch'
  | 'overloaded'
  | 'lost'
  | 'closing'
  | 'snapshot-expired'
  | 'not-ready'
  | 'merging'
  | 'disk-full'
  | 'no-timestamps'
  | 'damaged'
  | 'unreadable'

/** The request was proposed and its outcome cannot be told any more. */
export interface UnknownReply {
  readonly kind: 'unknown'
}
