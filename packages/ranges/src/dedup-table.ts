import { ByteReader, ByteWriter, CordilleraError, type Incarnation, type NodeId, type Version } from '@cordillera/base'
import type { Span } from './descriptor.js'
import { TIMESTAMPS_PER_MS } from './expiry.js'
import {
  OUTCOME_ABORTED,
  OUTCOME_EXPIRED,
  OUTCOME_FORGOTTEN,
  type OutcomeCode,
  readOutcome,
  writeOutcome,
} from './outcome.js'
import type { TransactionId } from './transaction-command.js'
import { TransactionTable } from './transaction-table.js'
import type { Session } from './write-guard.js'

/**
 * The dedup table of a range remembers the operations that it applied, so that a retry takes effect
 * once. Part of the replicated state: the same entries make the same table, and the same bytes, on
 * every replica.
 *
 * Each router, of a node or of a client, numbers its operations in one *session*. The session says
 * which numbers were answered (everything below its *floor*): their outcomes are dropped, and
 * copies of them are refused for ever. A later incarnation of a node replaces its session.
 *
 * The table has room for `sessionsMax` sessions. A new one evicts those that were used least
 * recently, and a session begins anew when it comes back. Nothing runs twice because of that:
 *
 * - Every block says that none of its operations was sent before some timestamp, `sentAfter`. An
 *   entry that applied an earlier copy has a later timestamp than that.
 * - The table keeps the time at which an evicted session was last used (`#forgottenUntil`). If
 *   `sentAfter` is not before it, no evicted session can have applied a copy, and the operation may
 *   run. Otherwise the answer is OUTCOME_FORGOTTEN: nothing ran now, and earlier copies are
 *   unknown.
 * - A session that begins keeps that time as its `knownSince`, for copies that arrive later still.
 *
 * Outcomes that a session drops for want of room follow the same rule; see `SessionOutcomes.add`.
 */
export interface DedupLimits {
  readonly sessionsMax: number
  /** Outcomes that a session keeps. */
  readonly outcomesMax: number
  /** A session that was not used for this long makes room for others, even while there is some. */
  readonly idleMs: number
}

export const DEDUP_LIMITS: DedupLimits = { sessionsMax: 16_384, outcomesMax: 16_384, idleMs: 600_000 }
/** The floor of a session that has ended: its router has closed. */
export const SESSION_ENDED = Number.MAX_SAFE_INTEGER

const FORMAT = 5
/**
 * How long an ended session stays. Meanwhile, copies of its last operations are recognized. If it
 * were evicted at once, routers that were idle for a moment would have to ask for a timestamp
 * first.
 */
const ENDED_MS = 10_000
/** Idle sessions are searched for after this many new ones. */
const SESSIONS_BETWEEN_SWEEPS = 64
/** The part of its sessions, or outcomes, that a full table gives up at once. */
const GIVEN_UP = 1 / 8

/** Outcomes of one session; see `DedupTable`. Sequences ascend; dropped ones lie below `head`. */
export class SessionOutcomes {
  floor = 0
  sequences: number[] = []
  outcomes: OutcomeCode[] = []
  head = 0
  /** The timestamp of the last entry that used the session. */
  usedAt: Version = 0
  /** Operations sent before this time may have run in an evicted session. */
  knownSince: Version
  /** Outcomes of numbers below `droppedBelow` were dropped, the last of them at `droppedAt`. */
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

  raiseFloor(to: number): void {
    if (to <= this.floor) return
    this.floor = to
    this.#dropBelow(to)
  }

  /** The outcome of the operation; undefined: it has not run. `sentAfter`: see {@link DedupTable}. */
  find(sequence: number, sentAfter: Version): OutcomeCode | undefined {
    if (sequence < this.floor) return OUTCOME_EXPIRED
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

  /** Replaces the outcome of an operation that the table remembers. */
  replace(sequence: number, outcome: OutcomeCode): void {
    const at = this.#lowerBound(sequence)
    if (sequence >= this.floor && this.sequences[at] === sequence) this.outcomes[at] = outcome
  }

  /**
   * Remembers an operation that had not run. When there are too many, the lowest are dropped. That
   * happens while an older number is still waiting for its answer. Copies of those that were dropped
   * are refused; an operation that never ran is sent again with a later `sentAfter`, and runs.
   */
  add(sequence: number, outcome: OutcomeCode): void {
    const { sequences, outcomes } = this
    if (sequences.length === this.head || sequence > sequences[sequences.length - 1]!) {
      sequences.push(sequence)
      outcomes.push(outcome)
    } else {
      const at = this.#lowerBound(sequence)
      sequences.splice(at, 0, sequence)
      outcomes.splice(at, 0, outcome)
    }
    if (this.size > this.#limits.outcomesMax) this.#makeRoom()
  }

  #makeRoom(): void {
    const dropped = Math.ceil(this.#limits.outcomesMax * GIVEN_UP)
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
   * Joins the session with what a neighbouring range knows of it. `twin` is the same session
   * there; without one, the neighbour may have evicted it, up to `forgottenUntil`.
   */
  unite(twin: SessionOutcomes | undefined, forgottenUntil: Version): SessionOutcomes {
    const knownSince = Math.max(this.knownSince, twin?.knownSince ?? forgottenUntil)
    const united = new SessionOutcomes(this.incarnation, knownSince, this.#limits)
    united.usedAt = Math.max(this.usedAt, twin?.usedAt ?? 0)
    united.floor = Math.max(this.floor, twin?.floor ?? 0)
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
      if (sequence >= united.floor) united.add(sequence, outcomes.get(sequence)!)
    }
    return united
  }

  #lowerBound(sequence: number): number {
    let [low, high] = [this.head, this.sequences.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.sequences[middle]! < sequence) low = middle + 1
      else high = middle
    }
    return low
  }
}

export class DedupTable {
  readonly #limits: DedupLimits
  #transactions = new TransactionTable()
  readonly #sessions = new Map<NodeId, SessionOutcomes>()
  /** When the sessions that were evicted had last been used: the latest of these times. */
  #forgottenUntil: Version = 0
  #tenMinutesAgo: Version = 0
  #changes = 0

  constructor(limits = DEDUP_LIMITS) {
    this.#limits = limits
  }

  /** Grows with every change; two equal readings mean that nothing changed in between. */
  get changes(): number {
    return this.#changes + this.#transactions.changes
  }

  /** The locks of transactions, and their outcomes. */
  get transactions(): TransactionTable {
    return this.#transactions
  }

  /** A timestamp that was given out at least ten minutes ago: idempotency records up to it do not count. */
  get tenMinutesAgo(): Version {
    return this.#tenMinutesAgo
  }

  /** The timestamp of the last entry that an operation came with. */
  get newestUse(): Version {
    let newest = this.#forgottenUntil
    for (const { usedAt } of this.#sessions.values()) if (usedAt > newest) newest = usedAt
    return newest
  }

  /** Moves the age limit of idempotency records, as an applied entry says. */
  advance(tenMinutesAgo: Version): void {
    if (tenMinutesAgo <= this.#tenMinutesAgo) return
    this.#tenMinutesAgo = tenMinutesAgo
    this.#changes++
  }

  /**
   * The session of a block, begun or replaced if need be, with its floor raised. `at` is the entry's
   * timestamp. `expired`: a later incarnation has taken its place. Not for session 0.
   */
  open(session: Session, lowestOutstanding: number, at: Version): SessionOutcomes | 'expired' {
    this.#changes++
    let known = this.#sessions.get(session.nodeId)
    if (known === undefined || known.incarnation < session.incarnation) known = this.#begin(session, at)
    else if (known.incarnation > session.incarnation) return 'expired'
    known.usedAt = at
    known.raiseFloor(lowestOutstanding)
    return known
  }

  /**
   * Makes sure that an operation which did not run here never does, and returns what it came to:
   * ABORTED if it surely had not run, EXPIRED if the range may have forgotten it.
   */
  preventOperation({ nodeId, incarnation, sequence }: TransactionId, sentAfter: Version, at: Version): OutcomeCode {
    this.#changes++
    let known = this.#sessions.get(nodeId)
    if (known !== undefined && known.incarnation > incarnation) return OUTCOME_EXPIRED
    if (known === undefined || known.incarnation < incarnation) known = this.#begin({ nodeId, incarnation }, at)
    known.usedAt = at
    const outcome = known.find(sequence, sentAfter)
    if (outcome !== undefined && outcome !== OUTCOME_FORGOTTEN) return outcome
    known.add(sequence, OUTCOME_ABORTED)
    return outcome === undefined ? OUTCOME_ABORTED : OUTCOME_EXPIRED
  }

  #begin({ nodeId, incarnation }: Session, at: Version): SessionOutcomes {
    const session = new SessionOutcomes(incarnation, this.#forgottenUntil, this.#limits)
    if (!this.#sessions.has(nodeId) && this.#isSweepDue) this.#makeRoom(at)
    this.#sessions.set(nodeId, session)
    return session
  }

  get #isSweepDue(): boolean {
    const { size } = this.#sessions
    return size % SESSIONS_BETWEEN_SWEEPS === 0 || size >= this.#limits.sessionsMax
  }

  /** Evicts idle sessions, and the least recently used ones if the table is full. */
  #makeRoom(at: Version): void {
    const { sessionsMax, idleMs } = this.#limits
    for (const [nodeId, session] of this.#sessions) {
      const unusedMs = (at - session.usedAt) / TIMESTAMPS_PER_MS
      if (unusedMs >= (session.floor === SESSION_ENDED ? ENDED_MS : idleMs)) this.#evict(nodeId, session)
    }
    const { size } = this.#sessions
    if (size < sessionsMax) return
    const oldest = [...this.#sessions].sort(([a, one], [b, other]) => one.usedAt - other.usedAt || a - b)
    for (const [nodeId, session] of oldest.slice(0, size - sessionsMax + Math.ceil(sessionsMax * GIVEN_UP)))
      this.#evict(nodeId, session)
  }

  #evict(nodeId: NodeId, { usedAt }: SessionOutcomes): void {
    this.#sessions.delete(nodeId)
    this.#forgottenUntil = Math.max(this.#forgottenUntil, usedAt)
  }

  /**
   * Replaces the outcome of the operation that began the transaction, if the table still has it.
   */
  decide({ nodeId, incarnation, sequence }: TransactionId, outcome: OutcomeCode): void {
    const session = this.#sessions.get(nodeId)
    if (session?.incarnation !== incarnation) return
    session.replace(sequence, outcome)
    this.#changes++
  }

  /**
   * `u8 format, varint tenMinutesAgo, varint forgottenUntil, varint count, count × session (nodeId,
   * incarnation, usedAt, knownSince, droppedBelow, droppedAt, floor, count, count × (sequence step,
   * outcome))`, then transactions. Without a checksum: the holder has one.
   */
  encode(): Uint8Array {
    const writer = new ByteWriter(256)
    writer.u8(FORMAT).varint(this.#tenMinutesAgo).varint(this.#forgottenUntil).varint(this.#sessions.size)
    for (const [nodeId, session] of this.#sessions) {
      const { incarnation, usedAt, knownSince, droppedBelow, droppedAt, floor, sequences, outcomes, head, size } =
        session
      writer.varint(nodeId).varint(incarnation).varint(usedAt).varint(knownSince)
      writer.varint(droppedBelow).varint(droppedAt).varint(floor).varint(size)
      let before = floor
      for (let i = head; i < sequences.length; i++) {
        writer.varint(sequences[i]! - before)
        writeOutcome(writer, outcomes[i]!)
        before = sequences[i]!
      }
    }
    this.#transactions.encode(writer)
    return writer.take()
  }

  /** Throws `CORRUPT`. */
  static decode(bytes: Uint8Array, limits = DEDUP_LIMITS): DedupTable {
    const dedupTable = new DedupTable(limits)
    const reader = new ByteReader(bytes)
    if (reader.u8() !== FORMAT) throw malformed('an unknown format')
    dedupTable.#tenMinutesAgo = reader.varint()
    dedupTable.#forgottenUntil = reader.varint()
    const sessions = reader.varint()
    for (let i = 0; i < sessions; i++) dedupTable.#readSession(reader)
    dedupTable.#transactions = TransactionTable.decode(reader)
    reader.end()
    return dedupTable
  }

  /**
   * A copy for one part of a split range. It has all operations, but only the locks of its own
   * keys.
   */
  copyWithin(span: Span): DedupTable {
    const copy = DedupTable.decode(this.encode(), this.#limits)
    copy.#transactions = this.#transactions.within(span)
    return copy
  }

  /**
   * The dedup table of a range made of two. Of a session in both, the later incarnation counts.
   */
  unite(other: DedupTable): DedupTable {
    const united = new DedupTable(this.#limits)
    united.#tenMinutesAgo = Math.max(this.#tenMinutesAgo, other.#tenMinutesAgo)
    united.#forgottenUntil = Math.max(this.#forgottenUntil, other.#forgottenUntil)
    for (const [one, neighbour] of [
      [this, other],
      [other, this],
    ] as const) {
      for (const [nodeId, session] of one.#sessions) {
        const known = neighbour.#sessions.get(nodeId)
        const isSame = known?.incarnation === session.incarnation
        if ((known?.incarnation ?? 0) > session.incarnation || (isSame && one === other)) continue
        united.#sessions.set(nodeId, session.unite(isSame ? known : undefined, neighbour.#forgottenUntil))
      }
    }
    united.#transactions = this.#transactions.unite(other.#transactions)
    return united
  }

  #readSession(reader: ByteReader): void {
    const nodeId = reader.varint()
    const incarnation = reader.varint()
    const usedAt = reader.varint()
    const session = new SessionOutcomes(incarnation, reader.varint(), this.#limits)
    session.usedAt = usedAt
    session.droppedBelow = reader.varint()
    session.droppedAt = reader.varint()
    session.floor = reader.varint()
    const count = reader.varint()
    let sequence = session.floor
    for (let i = 0; i < count; i++) {
      const step = reader.varint()
      if (i > 0 && step === 0) throw malformed('a sequence that comes twice')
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

function malformed(what: string): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: `malformed memory of operations: ${what}` })
}
