import { ByteReader, ByteWriter, type Incarnation, type NodeId, PROTOCOL_NEWEST, type Version } from '@cordillera/base'
import { malformed } from '../codec.js'
import {
  OUTCOME_ABORTED,
  OUTCOME_EXPIRED,
  OUTCOME_FORGOTTEN,
  type OutcomeCode,
  readOutcome,
  writeOutcome,
} from '../commands/outcome.js'
import type { TransactionId } from '../commands/transaction-command.js'
import type { DedupSessionId } from '../commands/write-guard.js'
import { TIMESTAMPS_PER_MS } from '../data/expiry.js'

export interface DedupLimits {
  readonly sessionsMax: number
  /** Per session. */
  readonly outcomesMax: number
  /** A session that has been idle this long may be evicted even if the table is not full. */
  readonly idleMs: number
}

/**
 * Bounds a range's memory. A session has room for three times the unanswered calls that a router
 * allows by default. Its idle time equals the ten minutes in which clients may retry.
 */
export const DEDUP_LIMITS: DedupLimits = { sessionsMax: 16_384, outcomesMax: 16_384, idleMs: 600_000 }
/** The `lowestOutstanding` that a router sends when it closes. */
export const SESSION_ENDED = Number.MAX_SAFE_INTEGER

/**
 * How long an ended session is kept. Evicting it at once would force routers that were briefly idle
 * to fetch a new timestamp before their next write.
 */
const ENDED_MS = 10_000
/** A sweep visits all sessions. Its cost is spread over this many new ones. */
const SESSIONS_BETWEEN_SWEEPS = 64
/**
 * The fraction of sessions, or of a session's outcomes, that is evicted at the limit. Evicting one
 * at a time would repeat the work for every newcomer.
 */
const EVICTED_FRACTION = 1 / 8
/** Estimated memory, including the unused capacity of arrays. Replicas must agree on these. */
const SESSION_BYTES = 640
const OUTCOME_BYTES = 32

/** The outcomes of one session in ascending sequence order. Those before `head` are dropped. */
export class DedupSessionOutcomes {
  lowestOutstanding = 0
  sequences: number[] = []
  outcomes: OutcomeCode[] = []
  head = 0
  /** The timestamp of the last entry that used the session. */
  usedAt: Version = 0
  /** Operations sent before this time may have run in an evicted session. */
  knownSince: Version
  /** Outcomes below `droppedBelow` were evicted, most recently at `droppedAt`. */
  droppedBelow = 0
  droppedAt: Version = 0

  readonly #limits: DedupLimits

  constructor(
    readonly incarnation: Incarnation,
    knownSince: Version,
    limits: DedupLimits,
  ) {
    this.knownSince = knownSince
    this.#limits = limits
  }

  get size(): number {
    return this.sequences.length - this.head
  }

  get bytes(): number {
    return SESSION_BYTES + OUTCOME_BYTES * this.size
  }

  raiseLowestOutstanding(to: number): void {
    if (to <= this.lowestOutstanding) return
    this.lowestOutstanding = to
    this.#dropBelow(to)
  }

  /** Returns undefined only if the operation has certainly not run. */
  find(sequence: number, sentAfter: Version): OutcomeCode | undefined {
    if (sequence < this.lowestOutstanding) return OUTCOME_EXPIRED
    const { sequences } = this
    if (this.head < sequences.length && sequence <= sequences[sequences.length - 1]!) {
      const at = this.#lowerBound(sequence)
      if (sequences[at] === sequence) return this.outcomes[at]
    }
    return this.#mayHaveForgotten(sequence, sentAfter) ? OUTCOME_FORGOTTEN : undefined
  }

  #mayHaveForgotten(sequence: number, sentAfter: Version): boolean {
    return sentAfter < this.knownSince || (sequence < this.droppedBelow && sentAfter < this.droppedAt)
  }

  replace(sequence: number, outcome: OutcomeCode): void {
    const at = this.#lowerBound(sequence)
    if (sequence >= this.lowestOutstanding && this.sequences[at] === sequence) this.outcomes[at] = outcome
  }

  /**
   * Records a new outcome. One slow operation can hold `lowestOutstanding` back until the session
   * is full. Then the lowest outcomes are evicted, and copies of those operations get
   * OUTCOME_FORGOTTEN.
   */
  add(sequence: number, outcome: OutcomeCode): void {
    const { sequences, outcomes } = this
    if (sequences.length === this.head || sequence > sequences[sequences.length - 1]!) {
      sequences.push(sequence)
      outcomes.push(outcome)
    } else {
      const at = this.#lowerBound(sequence)
      // A forged abort can prevent its own sequence number. A duplicate could not be decoded.
      if (sequences[at] === sequence) return
      sequences.splice(at, 0, sequence)
      outcomes.splice(at, 0, outcome)
    }
    if (this.size > this.#limits.outcomesMax) this.#makeRoom()
  }

  #makeRoom(): void {
    const dropped = Math.ceil(this.#limits.outcomesMax * EVICTED_FRACTION)
    this.droppedBelow = Math.max(this.droppedBelow, this.sequences[this.head + dropped]!)
    this.droppedAt = this.usedAt
    this.#dropBelow(this.droppedBelow)
  }

  #dropBelow(sequence: number): void {
    const { sequences } = this
    while (this.head < sequences.length && sequences[this.head]! < sequence) this.head++
    if (this.head < 64 || this.head * 2 < sequences.length) return
    this.sequences = sequences.slice(this.head)
    this.outcomes = this.outcomes.slice(this.head)
    this.head = 0
  }

  /**
   * Merges with `twin`, the same session in a neighbouring range. If there is no twin, the
   * neighbour may have evicted it, with a last use up to `forgottenUntil`.
   */
  unite(twin: DedupSessionOutcomes | undefined, forgottenUntil: Version): DedupSessionOutcomes {
    const knownSince = Math.max(this.knownSince, twin?.knownSince ?? forgottenUntil)
    const united = new DedupSessionOutcomes(this.incarnation, knownSince, this.#limits)
    united.usedAt = Math.max(this.usedAt, twin?.usedAt ?? 0)
    united.lowestOutstanding = Math.max(this.lowestOutstanding, twin?.lowestOutstanding ?? 0)
    united.droppedBelow = Math.max(this.droppedBelow, twin?.droppedBelow ?? 0)
    united.droppedAt = Math.max(this.droppedAt, twin?.droppedAt ?? 0)
    const outcomes = new Map<number, OutcomeCode>()
    for (const one of twin === undefined ? [this] : [this, twin]) {
      for (let i = one.head; i < one.sequences.length; i++) {
        const [sequence, outcome] = [one.sequences[i]!, one.outcomes[i]!]
        const known = outcomes.get(sequence)
        outcomes.set(sequence, known === undefined ? outcome : laterOutcome(outcome, known))
      }
    }
    for (const sequence of [...outcomes.keys()].sort((a, b) => a - b)) {
      if (sequence >= united.lowestOutstanding) united.add(sequence, outcomes.get(sequence)!)
    }
    return united
  }

  #lowerBound(sequence: number): number {
    let low = this.head
    let high = this.sequences.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.sequences[middle]! < sequence) low = middle + 1
      else high = middle
    }
    return low
  }
}

/**
 * Remembers the outcomes of applied operations, so that a retry takes effect only once. The same
 * entries produce the same table, byte for byte, on every replica.
 *
 * Each router numbers its operations within a *session*. Operations below its `lowestOutstanding`
 * have been answered: their outcomes are dropped, and late copies are refused.
 *
 * A full table evicts the least recently used sessions. Even so, nothing runs twice:
 *
 * - Every block carries `sentAfter`, a timestamp issued before its operations were first sent.
 *   Any entry that applied an earlier copy has a later timestamp.
 * - A new session starts with `knownSince`, the last time at which any evicted session was used.
 * - An unknown operation runs only if `sentAfter >= knownSince`, because then no evicted session
 *   can have applied it. Otherwise its outcome is OUTCOME_FORGOTTEN.
 *
 * These are the client sessions of the Raft thesis (6.3). There a client must register, and fails
 * once its session has expired. Here `sentAfter` lets any write start a session safely.
 */
export class DedupTable {
  readonly #limits: DedupLimits
  readonly #sessions = new Map<NodeId, DedupSessionOutcomes>()
  /** The latest `usedAt` of all evicted sessions. */
  #forgottenUntil: Version = 0
  #tenMinutesAgo: Version = 0
  #changes = 0

  constructor(limits = DEDUP_LIMITS) {
    this.#limits = limits
  }

  /** A counter that grows with every change. */
  get changes(): number {
    return this.#changes
  }

  /** A timestamp at least ten minutes old. Idempotency records up to it have expired. */
  get tenMinutesAgo(): Version {
    return this.#tenMinutesAgo
  }

  /** The timestamp of the last entry that used any session. */
  get newestUse(): Version {
    let newest = this.#forgottenUntil
    for (const { usedAt } of this.#sessions.values()) if (usedAt > newest) newest = usedAt
    return newest
  }

  /** The estimated memory of all sessions. */
  get sessionBytes(): number {
    let bytes = 0
    for (const session of this.#sessions.values()) bytes += session.bytes
    return bytes
  }

  /** Evicts the least recently used sessions until {@link sessionBytes} is at most `bytesMax`. */
  shrinkTo(bytesMax: number): void {
    let bytes = this.sessionBytes
    for (const [nodeId, session] of this.#oldestFirst()) {
      if (bytes <= bytesMax) return
      bytes -= session.bytes
      this.#evict(nodeId, session)
      this.#changes++
    }
  }

  advance(tenMinutesAgo: Version): void {
    if (tenMinutesAgo <= this.#tenMinutesAgo) return
    this.#tenMinutesAgo = tenMinutesAgo
    this.#changes++
  }

  /**
   * Finds or starts a session for the entry at timestamp `at`, and raises its `lowestOutstanding`.
   * Returns `expired` if a later incarnation has replaced it. Must not be called with `NO_SESSION`.
   */
  open(session: DedupSessionId, lowestOutstanding: number, at: Version): DedupSessionOutcomes | 'expired' {
    this.#changes++
    let known = this.#sessions.get(session.nodeId)
    if (known === undefined || known.incarnation < session.incarnation) known = this.#begin(session, at)
    else if (known.incarnation > session.incarnation) return 'expired'
    known.usedAt = at
    known.raiseLowestOutstanding(lowestOutstanding)
    return known
  }

  /**
   * Ensures that an operation never runs unless it already has. Returns its recorded outcome,
   * ABORTED if it certainly has not run, or EXPIRED if the range may have forgotten it.
   */
  preventOperation({ nodeId, incarnation, sequence }: TransactionId, sentAfter: Version, at: Version): OutcomeCode {
    const known = this.open({ nodeId, incarnation }, 0, at)
    if (known === 'expired') return OUTCOME_EXPIRED
    const outcome = known.find(sequence, sentAfter)
    if (outcome !== undefined && outcome !== OUTCOME_FORGOTTEN) return outcome
    known.add(sequence, OUTCOME_ABORTED)
    return outcome === undefined ? OUTCOME_ABORTED : OUTCOME_EXPIRED
  }

  #begin({ nodeId, incarnation }: DedupSessionId, at: Version): DedupSessionOutcomes {
    const session = new DedupSessionOutcomes(incarnation, this.#forgottenUntil, this.#limits)
    const { size } = this.#sessions
    const isSweepDue = size % SESSIONS_BETWEEN_SWEEPS === 0 || size >= this.#limits.sessionsMax
    if (isSweepDue && !this.#sessions.has(nodeId)) this.#makeRoom(at)
    this.#sessions.set(nodeId, session)
    return session
  }

  /** Evicts idle sessions, and the least recently used ones if the table is full. */
  #makeRoom(at: Version): void {
    const { sessionsMax, idleMs } = this.#limits
    for (const [nodeId, session] of this.#sessions) {
      const unusedMs = (at - session.usedAt) / TIMESTAMPS_PER_MS
      if (unusedMs >= (session.lowestOutstanding === SESSION_ENDED ? ENDED_MS : idleMs)) this.#evict(nodeId, session)
    }
    const { size } = this.#sessions
    if (size < sessionsMax) return
    const oldest = this.#oldestFirst()
    for (const [nodeId, session] of oldest.slice(0, size - sessionsMax + Math.ceil(sessionsMax * EVICTED_FRACTION)))
      this.#evict(nodeId, session)
  }

  #oldestFirst(): [NodeId, DedupSessionOutcomes][] {
    return [...this.#sessions].sort(([a, one], [b, other]) => one.usedAt - other.usedAt || a - b)
  }

  #evict(nodeId: NodeId, { usedAt }: DedupSessionOutcomes): void {
    this.#sessions.delete(nodeId)
    this.#forgottenUntil = Math.max(this.#forgottenUntil, usedAt)
  }

  /** Replaces the outcome of the transaction's first lock step, if the table still has it. */
  decide({ nodeId, incarnation, sequence }: TransactionId, outcome: OutcomeCode): void {
    const session = this.#sessions.get(nodeId)
    if (session?.incarnation !== incarnation) return
    session.replace(sequence, outcome)
    this.#changes++
  }

  write(writer: ByteWriter): void {
    writer.varint(this.#tenMinutesAgo).varint(this.#forgottenUntil).varint(this.#sessions.size)
    for (const [nodeId, session] of this.#sessions) {
      const { lowestOutstanding, sequences, outcomes, head } = session
      writer.varint(nodeId).varint(session.incarnation).varint(session.usedAt).varint(session.knownSince)
      writer.varint(session.droppedBelow).varint(session.droppedAt).varint(lowestOutstanding).varint(session.size)
      let before = lowestOutstanding
      for (let i = head; i < sequences.length; i++) {
        writer.varint(sequences[i]! - before)
        writeOutcome(writer, outcomes[i]!)
        before = sequences[i]!
      }
    }
  }

  static read(reader: ByteReader, limits = DEDUP_LIMITS): DedupTable {
    const table = new DedupTable(limits)
    table.#tenMinutesAgo = reader.varint()
    table.#forgottenUntil = reader.varint()
    const sessions = reader.varint()
    for (let i = 0; i < sessions; i++) table.#readSession(reader)
    return table
  }

  copy(): DedupTable {
    const writer = new ByteWriter(256, PROTOCOL_NEWEST)
    this.write(writer.stamp())
    return DedupTable.read(new ByteReader(writer.take()).stamp(), this.#limits)
  }

  /** The table of a merged range. If both have a node's session, the later incarnation wins. */
  unite(other: DedupTable): DedupTable {
    const united = new DedupTable(this.#limits)
    united.#tenMinutesAgo = Math.max(this.#tenMinutesAgo, other.#tenMinutesAgo)
    united.#forgottenUntil = Math.max(this.#forgottenUntil, other.#forgottenUntil)
    for (const one of [this, other]) {
      const neighbour = one === this ? other : this
      for (const [nodeId, session] of one.#sessions) {
        const known = neighbour.#sessions.get(nodeId)
        const isSame = known?.incarnation === session.incarnation
        if ((known?.incarnation ?? 0) > session.incarnation || (isSame && one === other)) continue
        united.#sessions.set(nodeId, session.unite(isSame ? known : undefined, neighbour.#forgottenUntil))
      }
    }
    return united
  }

  #readSession(reader: ByteReader): void {
    const nodeId = reader.varint()
    const incarnation = reader.varint()
    const usedAt = reader.varint()
    const session = new DedupSessionOutcomes(incarnation, reader.varint(), this.#limits)
    session.usedAt = usedAt
    session.droppedBelow = reader.varint()
    session.droppedAt = reader.varint()
    session.lowestOutstanding = reader.varint()
    const count = reader.varint()
    let sequence = session.lowestOutstanding
    for (let i = 0; i < count; i++) {
      const step = reader.varint()
      if (i > 0 && step === 0) throw malformed('dedup table', 'duplicate sequence number')
      sequence += step
      session.sequences.push(sequence)
      session.outcomes.push(readOutcome(reader))
    }
    this.#sessions.set(nodeId, session)
  }
}

/**
 * Two halves of a range may remember different outcomes of an operation that began a transaction
 * before the split. The half with the transaction record knows the final outcome. The other half
 * only knows that the key was locked.
 */
function laterOutcome(a: OutcomeCode, b: OutcomeCode): OutcomeCode {
  return a === OUTCOME_ABORTED || b === OUTCOME_ABORTED ? OUTCOME_ABORTED : Math.max(a, b)
}
