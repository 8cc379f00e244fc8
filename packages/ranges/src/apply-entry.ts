import { ByteReader, type Key, type Version } from '@cordillera/base'
import { applyTransactionStep, failedGuard, isStepWithin } from './apply-transaction.js'
import type { DedupTable, SessionOutcomes } from './dedup-table.js'
import { type Descriptor, spanContains } from './descriptor.js'
import { IdempotencyChecks, type IdempotencyRecord } from './idempotency-record.js'
import { PREFIXED_KEY_BYTES_MAX, VALUE_BYTES_MAX } from './limits.js'
import { isFrozen } from './merge.js'
import { OUTCOME_ABORTED, OUTCOME_EXPIRED, OUTCOME_LOCKED, OUTCOME_UNREADABLE, type OutcomeCode } from './outcome.js'
import type { TransactionStep } from './transaction-command.js'
import { DELETED, Write } from './write.js'
import { readFlags, readSequence, readStamp, readStep, readWriteBlockHeader, TRANSACTION } from './write-block.js'
import { DELETE, isConditional, KIND_MASK, readGuardFields, type WriteGuard } from './write-guard.js'

/**
 * What a committed entry does to a range's state: a function of the state it reads (the view, whose memory it changes)
 * and the payload alone, so that every replica comes to the same result.
 *
 * Epoch, span and conditions are checked here, not when the entry was proposed: a split or another write may lie between
 * the two. A block either is of this epoch and span, or nothing of it happens; its neighbours in the entry are not
 * affected. What expires is there or not as of the entry's timestamp. `confVersion` never rejects data, a range that is frozen for a merge takes none. An operation that the range remembers does not run again: it has the
 * outcome that it had.
 */

/** What applying may read, and the memory, which it changes. */
export interface ApplyView {
  readonly descriptor: Descriptor
  readonly dedupTable: DedupTable
  /**
   * The newest applied version of a key; 0 when the key is absent or has expired, at a timestamp
   * above all versions; `UNREADABLE` when its stored value cannot be read. Called only for the keys
   * of `conditionsOf`.
   */
  versionOf(key: Key, at: Version): Version
  /** When the newest applied value of a key expired, if it has at that timestamp; 0: it has not, or there is none. */
  endOf(key: Key, at: Version): Version
  /**
   * The newest applied record of the request with this id, which may have expired. Called only for
   * the records that `conditionsOf` names.
   */
  idempotencyRecordOf(key: Key, id: string): IdempotencyRecord | 'unreadable' | undefined
}

/** `applied`: an outcome a command, in order. `epoch-mismatch`: nothing of the block happened; ask for the route. */
export type BlockResult =
  | { readonly kind: 'applied'; readonly outcomes: readonly OutcomeCode[] }
  | { readonly kind: 'epoch-mismatch' }

export interface AppliedEntry {
  /** The version of the first command … */
  readonly timestamp: Version
  /** … and so many more belong to this entry, its first included. */
  readonly commandCount: number
  /** In order; of one key, versions rise, and the last wins. What a transaction wrote may have an older version than the entry. */
  readonly writes: readonly Write[]
  /** Outcomes of requests with an idempotency key. Most entries have none. */
  readonly idempotencyRecords: readonly IdempotencyRecord[]
  /** A result a block, in order. */
  readonly results: readonly BlockResult[]
}

const NO_RECORDS: readonly IdempotencyRecord[] = []
const MISMATCH: BlockResult = { kind: 'epoch-mismatch' }

/**
 * Applies the payload of a command entry: `entry` from `start` on. Throws `CORRUPT` when it is malformed, in which case none
 * of it counts and the store must stop. Without `wantResults` the results are left out: only the proposer needs them.
 */
export function applyEntry(view: ApplyView, entry: Uint8Array, start = 0, wantResults = true): AppliedEntry {
  const reader = new ByteReader(entry, start)
  const { timestamp, tenMinutesAgo } = readStamp(reader)
  // Of a range that is frozen nothing changes any more, how much of its log ever applies: its left takes over what it remembers.
  if (!isFrozen(view.descriptor)) view.dedupTable.advance(tenMinutesAgo)
  const application = new EntryApplication(view, entry, timestamp)
  const results: BlockResult[] = []
  while (reader.remaining > 0) {
    const length = reader.u32()
    const blockStart = reader.skip(length)
    const result = application.applyBlock(new ByteReader(entry, blockStart, blockStart + length), wantResults)
    if (wantResults) results.push(result)
  }
  const { commandCount, writes, idempotencyRecords } = application
  return { timestamp, commandCount, writes, idempotencyRecords, results }
}

/** Numbers of the block at hand. Blocks are applied one at a time, so one array does for all. */
const sequences: number[] = []

class EntryApplication {
  readonly writes: Write[] = []
  commandCount = 0
  readonly #view: ApplyView
  readonly #entry: Uint8Array
  readonly #timestamp: Version
  /** What this entry made of keys, once a condition has asked; 0 for deleted. */
  #versions: Map<Key, Version> | undefined

  /** Of the current block. */
  #sentAfter: Version = 0
  /** Set once a command has an idempotency id. */
  #idempotency: IdempotencyChecks | undefined

  constructor(view: ApplyView, entry: Uint8Array, timestamp: Version) {
    this.#view = view
    this.#entry = entry
    this.#timestamp = timestamp
  }

  get idempotencyRecords(): readonly IdempotencyRecord[] {
    return this.#idempotency?.made ?? NO_RECORDS
  }

  /** Commands are read whole before the first one takes effect: one outside of the span refuses them all. */
  applyBlock(block: ByteReader, wantResults: boolean): BlockResult {
    const { writes } = this
    const { descriptor } = this.#view
    const { epochVersion, count, session, lowestOutstanding, sentAfter, firstSequence } = readWriteBlockHeader(block)
    this.#sentAfter = sentAfter
    const begin = writes.length
    let guards: (WriteGuard | undefined)[] | undefined
    let steps: (TransactionStep | undefined)[] | undefined
    let isWithin = epochVersion === descriptor.epoch.version && !isFrozen(descriptor)
    let sequence = firstSequence
    let version = this.#timestamp + this.commandCount
    for (let i = 0; i < count; i++) {
      const flags = readFlags(block)
      sequence = readSequence(block, sequence)
      const key = block.key(PREFIXED_KEY_BYTES_MAX)
      if (!spanContains(descriptor, key)) isWithin = false
      const guard = readGuardFields(block, flags)
      if (guard !== undefined) {
        guards ??= []
        guards[i] = guard
      }
      sequences[i] = sequence
      const kind = flags & KIND_MASK
      if (kind === TRANSACTION) {
        const step = readStep(block)
        if (!isStepWithin(descriptor, step)) isWithin = false
        steps ??= []
        steps[i] = step
        writes.push(Write.of(key, version++, undefined))
        continue
      }
      const start = kind === DELETE ? 0 : block.skipBytes(VALUE_BYTES_MAX)
      const end = kind === DELETE ? DELETED : block.offset
      // Taken back below if the command does not write after all.
      writes.push(Write.within(key, version++, this.#entry, start, end, guard?.ttlMs))
    }
    block.end()
    this.commandCount += count
    if (!isWithin) {
      writes.length = begin
      return MISMATCH
    }
    const dedupTable =
      session.nodeId === 0 ? undefined : this.#view.dedupTable.open(session, lowestOutstanding, this.#timestamp)
    if (dedupTable === 'expired') {
      writes.length = begin
      return { kind: 'applied', outcomes: new Array<OutcomeCode>(count).fill(OUTCOME_EXPIRED) }
    }
    if (steps !== undefined) return this.#applyMixed(dedupTable, writes.splice(begin), guards, steps)
    const outcomes: OutcomeCode[] = []
    let kept = begin
    for (let i = 0; i < count; i++) {
      const write = writes[begin + i]!
      const outcome = this.#applyOnce(dedupTable, sequences[i]!, write, guards?.[i], kept)
      if (outcome === write.version) writes[kept++] = write
      if (wantResults) outcomes.push(outcome)
    }
    if (kept < writes.length) writes.length = kept
    return { kind: 'applied', outcomes }
  }

  /** A block with parts of transactions: a command may write any number of keys. */
  #applyMixed(
    session: SessionOutcomes | undefined,
    commands: readonly Write[],
    guards: readonly (WriteGuard | undefined)[] | undefined,
    steps: readonly (TransactionStep | undefined)[],
  ): BlockResult {
    const { writes } = this
    const numbers = sequences.slice(0, commands.length)
    const outcomes: OutcomeCode[] = []
    for (const [i, write] of commands.entries()) {
      const [sequence, guard, step] = [numbers[i]!, guards?.[i], steps[i]]
      if (step === undefined) {
        const outcome = this.#applyOnce(session, sequence, write, guard, writes.length)
        if (outcome === write.version) writes.push(write)
        outcomes.push(outcome)
      } else {
        const remembered = session?.find(sequence, this.#sentAfterOf(step))
        const outcome = remembered ?? this.#applyStep(step, write, guard)
        if (remembered === undefined && outcome !== OUTCOME_LOCKED) session?.add(sequence, outcome)
        outcomes.push(outcome)
      }
    }
    return { kind: 'applied', outcomes }
  }

  /** A lock is sent under one number until it succeeds, so its age is that of its transaction. */
  #sentAfterOf(step: TransactionStep): Version {
    return step.step === 'lock' ? Math.min(step.begunAfter, this.#sentAfter) : this.#sentAfter
  }

  #applyStep(step: TransactionStep, { key, version }: Write, guard: WriteGuard | undefined): OutcomeCode {
    const { dedupTable } = this.#view
    const idempotency = guard?.idempotency
    const known = idempotency === undefined ? undefined : this.#outcomeOf(key, idempotency)
    if (known !== undefined) return known
    const outcome = applyTransactionStep(
      {
        dedupTable,
        newestOf: (asked) => this.#versionOf(asked, this.writes.length),
        absentSince: (asked) => this.#absentSince(asked),
        write: (write) => {
          this.writes.push(write)
          // What was committed long ago may have ended before its locks were resolved.
          const { expiresAt } = write
          if (write.isDeletion) dedupTable.transactions.noteDeletion(write.key, write.version)
          else if (expiresAt !== undefined && expiresAt <= this.#timestamp)
            dedupTable.transactions.noteDeletion(write.key, expiresAt)
          this.#versions?.set(write.key, write.versionAt(this.#timestamp))
        },
      },
      step,
      version,
    )
    const isFinal = outcome !== OUTCOME_LOCKED && outcome !== OUTCOME_ABORTED && outcome !== OUTCOME_UNREADABLE
    if (idempotency !== undefined && isFinal) this.#remember(key, idempotency, outcome)
    return outcome
  }

  /** `kept`: so many of the entry's writes have taken effect so far. */
  #applyOnce(
    session: SessionOutcomes | undefined,
    sequence: number,
    write: Write,
    guard: WriteGuard | undefined,
    kept: number,
  ): OutcomeCode {
    const remembered = session?.find(sequence, this.#sentAfter)
    if (remembered !== undefined) return remembered
    if (this.#view.dedupTable.transactions.closeIfLocked(write.key)) return OUTCOME_LOCKED
    const outcome = guard === undefined ? write.version : this.#applyGuarded(write, guard, kept)
    if (outcome === write.version) {
      if (write.isDeletion) {
        // To delete what is not there changes nothing, but that its end would be forgotten.
        const changedAt = guard?.ifVersion === 0 ? this.#view.endOf(write.key, this.#timestamp) : write.version
        this.#view.dedupTable.transactions.noteDeletion(write.key, changedAt)
      }
      this.#versions?.set(write.key, write.versionAt(this.#timestamp))
    }
    session?.add(sequence, outcome)
    return outcome
  }

  #applyGuarded(write: Write, guard: WriteGuard, kept: number): OutcomeCode {
    const { idempotency } = guard
    if (idempotency !== undefined) {
      const remembered = this.#outcomeOf(write.key, idempotency)
      if (remembered !== undefined) return remembered
    }
    // An unconditional write must not read the old value, because it repairs damaged ones.
    const failure = isConditional(guard)
      ? failedGuard(guard, this.#versionOf(write.key, kept), () => this.#absentSince(write.key))
      : undefined
    const outcome = failure ?? write.version
    if (idempotency !== undefined && outcome !== OUTCOME_UNREADABLE) this.#remember(write.key, idempotency, outcome)
    return outcome
  }

  #outcomeOf(key: Key, idempotency: Uint8Array): OutcomeCode | undefined {
    const view = this.#view
    this.#idempotency ??= new IdempotencyChecks((asked, id) => view.idempotencyRecordOf(asked, id))
    return this.#idempotency.outcomeOf(key, idempotency, view.dedupTable.tenMinutesAgo)
  }

  #remember(key: Key, idempotency: Uint8Array, outcome: OutcomeCode): void {
    this.#idempotency!.add(key, idempotency, outcome, this.#timestamp)
  }

  /** Of a key that is absent: no deletion, and no end, was later. */
  #absentSince(key: Key): Version {
    return Math.max(this.#view.dedupTable.transactions.deletedAt(key), this.#view.endOf(key, this.#timestamp))
  }

  #versionOf(key: Key, kept: number): Version {
    if (this.#versions === undefined) {
      this.#versions = new Map()
      for (let i = 0; i < kept; i++) {
        const write = this.writes[i]!
        this.#versions.set(write.key, write.versionAt(this.#timestamp))
      }
    }
    return this.#versions.get(key) ?? this.#view.versionOf(key, this.#timestamp)
  }
}
