import {
  type Clock,
  CordilleraError,
  type Key,
  type Logger,
  type Random,
  type RangeId,
  type Version,
} from '@cordillera/base'
import {
  BATCH_BYTES_MAX,
  type Command,
  type Intent,
  isConditional,
  type Mutation,
  type ScanPlan,
  type ScanResult,
  type TransactionId,
  type TransactionStep,
  type WriteGuard,
} from '@cordillera/ranges'
import type { DecidedReply } from '@cordillera/rpc'
import type { Admission } from './admission.js'
import type { Done, OutcomeQuery } from './batch.js'
import type { RouterLimits } from './limits.js'
import type { Numbering } from './numbering.js'
import { isUnchanged, tryReadKeys } from './read-set.js'
import { refuseKey, refuseValue } from './refusals.js'
import type { TransactionChange } from './transaction-view.js'

/**
 * Atomic writes over any ranges: their coordinator.
 *
 * What lies in one range is one command. Otherwise every key is locked, with what is to become of it, in parallel; once
 * all locks have applied the transaction's record, beside its first key, is committed, and that is the moment at which
 * all of it takes effect; the locks are resolved afterwards, behind the caller's back. Readers who meet a lock ask the
 * record. A coordinator that dies leaves locks that others abort or resolve ({@link abort}, {@link end}). An
 * interactive transaction is such a write, on condition that nobody has come in between ({@link commit}). The argument
 * is in `ranges/decisions/0003-transactions.md`.
 */
export interface TransactionsParts {
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  readonly limits: RouterLimits
  readonly numbering: Numbering
  readonly admission: Pick<Admission, 'tryAdmit' | 'onAnswered'>
  /** As far as is known; 0: it is not. */
  rangeOf(key: Key): RangeId
  send(command: StepCommand, deadlineMs: number, done: Done<Version>): void
  scan(plan: ScanPlan, deadlineMs: number): Promise<ScanResult>
  askOutcome(asked: OutcomeQuery, deadlineMs: number, done: Done<DecidedReply | undefined>): void
}

type StepCommand = Extract<Command, { kind: 'transaction' }>

/** A transaction whose locks are to be resolved. */
export interface DecidedTransaction {
  readonly transaction: TransactionId
  readonly primaryKey: Key
  readonly secondaryKeys: readonly Key[]
  /** 0: it was aborted. */
  readonly version: Version
}

/** A transaction of this coordinator. */
interface BegunTransaction extends Omit<DecidedTransaction, 'version'> {
  /** A timestamp from before the transaction began. Everything that it sends is newer. */
  readonly begunAfter: Version
}

/** A write on its way. */
interface Attempted {
  readonly mutations: readonly Mutation[]
  readonly deadlineMs: number
  /** Its idempotency. */
  readonly guard?: WriteGuard | undefined
  /** What must hold at the commit's timestamp; looked at once all locks have applied. */
  readonly stillHolds?: (at: Version) => Promise<boolean>
  /** So long is asked what it has come to when no answer has arrived. */
  readonly settledUntilMs: number
}

export class Transactions {
  /** Cumulative. */
  readonly counts = { groups: 0, distributed: 0, conflicts: 0 }
  readonly #parts: TransactionsParts

  constructor(parts: TransactionsParts) {
    this.#parts = parts
  }

  /**
   * All of the mutations, or none, at the version it resolves to. Of several of one key the last counts, and no other has a guard. Values must not change
   * until then. `idempotency`, as in `WriteGuard`, makes it one operation with every other write of that id and these keys. Rejects with BAD_REQUEST (no mutation, or a guard of one that would not count), KEY_TOO_LARGE, VALUE_TOO_LARGE, BATCH_TOO_LARGE, OVERLOADED, CLOSED,
   * IDEMPOTENCY_KEY_REUSED, VERSION_MISMATCH (a guard fails), DISK_FULL and UNAVAILABLE, when surely nothing was, or will be, written; and with
   * OUTCOME_UNKNOWN.
   */
  async write(mutations: readonly Mutation[], deadlineMs: number, idempotency?: Uint8Array): Promise<Version> {
    const guard = idempotency === undefined ? undefined : { idempotency }
    return this.#admit({ mutations, deadlineMs, guard, settledUntilMs: deadlineMs })
  }

  /**
   * Writes what an interactive transaction has come to, if no key that it writes, and nothing of what it says that it
   * has read, has changed after its snapshot; otherwise it rejects with TRANSACTION_CONFLICT, and nothing is or will be
   * written. Beside that as {@link write}. Before it says OUTCOME_UNKNOWN it asks for `transactionEndMs` more what
   * became of it.
   */
  async commit({ at: since, mutations, reads }: TransactionChange, deadlineMs: number): Promise<Version> {
    const { limits, scan } = this.#parts
    const guard = { notAfter: since }
    const writes = mutations.map((mutation): Mutation => ({ ...mutation, guard }))
    const attempted = { deadlineMs, settledUntilMs: deadlineMs + limits.transactionEndMs }
    const written = new Set(mutations.map(({ key }) => key))
    const checks = tryReadKeys(reads, CHECKS_MAX)
      ?.filter((key) => !written.has(key))
      .map((key): Mutation => ({ kind: 'check', key, guard }))
    try {
      // Within one range, conditions are looked at in the moment of the write.
      if (checks !== undefined && this.#isLocal([...writes, ...checks])) {
        return await this.#admit({ ...attempted, mutations: [...writes, ...checks] })
      }
      const stillHolds = (at: Version): Promise<boolean> =>
        isUnchanged(reads, { since, at }, (plan) => scan(plan, deadlineMs))
      return await this.#admit({ ...attempted, mutations: writes, ...(reads.length > 0 && { stillHolds }) })
    } catch (error) {
      throw error instanceof CordilleraError && error.code === 'VERSION_MISMATCH' ? overtaken(error) : error
    }
  }

  /**
   * Waits before another try of what has met a conflict, up to {@link RETRY_MS} after the first one; false: it is too
   * late for that.
   */
  async backOff(tries: number, sinceMs: number): Promise<boolean> {
    if (this.#parts.clock.now() - sinceMs >= RETRY_MS) return false
    await this.#pause(tries)
    return true
  }

  /**
   * What a transaction has come to, as a read at its home at `at` sees it. Not counted as load:
   * reads wait for it, for `outcomeMs` at most; then it rejects with UNAVAILABLE. One that is staged, and that the
   * reader would see, is waited for.
   */
  async outcomeOf(
    { transaction, primaryKey }: Pick<Intent, 'transaction' | 'primaryKey'>,
    at: Version,
  ): Promise<DecidedReply> {
    const { clock, limits, askOutcome } = this.#parts
    const deadlineMs = clock.now() + limits.outcomeMs
    for (let tries = 0; ; tries++) {
      const reply = await new Promise<DecidedReply>((resolve, reject) => {
        askOutcome({ transaction, primaryKey, at }, deadlineMs, (error, answer) =>
          answer === undefined ? reject(error) : resolve(answer),
        )
      })
      if (reply.state !== 'staged' || reply.version > at) return reply
      await this.#pause(tries)
    }
  }

  /**
   * Sees to it that a transaction does not commit any more; resolves to the version that it has committed at, 0 when it never
   * will. `over`: it is not there, and surely does not begin; what is still locked for it has not committed.
   */
  async abort(
    transaction: TransactionId,
    primaryKey: Key,
    deadlineMs: number,
    begunAfter: Version = 0,
  ): Promise<Version | 'over'> {
    try {
      return await this.#send(primaryKey, { step: 'abort', transaction, begunAfter }, deadlineMs)
    } catch (error) {
      if (!(error instanceof CordilleraError)) throw error
      if (error.code === 'CONFLICT') return 0
      // The range does not remember it any more, so that it surely does not begin there.
      if (error.details?.expired === true) return 'over'
      throw error
    }
  }

  /** Resolves what of the transaction is locked at these keys. */
  async resolve(decided: DecidedTransaction, keys: readonly Key[], deadlineMs: number): Promise<void> {
    const { transaction, version } = decided
    const resolved = this.#byRange(keys, (key) => key).map(async (group) => {
      try {
        await this.#send(group[0]!, { step: 'resolve', transaction, version, keys: group }, deadlineMs)
      } catch (error) {
        if (!isScattered(error)) throw error
        await this.resolve(decided, group, deadlineMs)
      }
    })
    await Promise.all(resolved)
  }

  /** Resolves every lock of a transaction that is decided, then has its record forgotten. */
  async end(decided: DecidedTransaction, deadlineMs: number): Promise<void> {
    const { transaction, primaryKey, secondaryKeys } = decided
    await this.resolve(decided, secondaryKeys, deadlineMs)
    await this.#send(primaryKey, { step: 'forget', transaction }, deadlineMs)
  }

  async #admit(attempted: Attempted): Promise<Version> {
    const { distinct, bytes } = checked(attempted.mutations)
    const refusal = this.#parts.admission.tryAdmit(distinct[0]!.key, bytes)
    if (refusal !== undefined) throw refusal
    try {
      return await this.#write({ ...attempted, mutations: distinct })
    } finally {
      this.#parts.admission.onAnswered(1)
    }
  }

  async #write(attempted: Attempted): Promise<Version> {
    const { clock } = this.#parts
    for (let tries = 0; ; tries++) {
      const isGroup = attempted.stillHolds === undefined && this.#isLocal(attempted.mutations)
      const version = isGroup ? await this.#writeGroup(attempted) : await this.#writeDistributed(attempted, tries)
      if (version !== 'again') return version
      this.counts.conflicts++
      if (clock.now() >= attempted.deadlineMs) throw conflict()
      await this.#pause(tries)
    }
  }

  #isLocal(mutations: readonly Mutation[]): boolean {
    const { rangeOf } = this.#parts
    const first = rangeOf(mutations[0]!.key)
    return first !== 0 && mutations.every(({ key }) => rangeOf(key) === first)
  }

  /** One command of one range. `again`: surely nothing was written, and it may be another one by now. */
  async #writeGroup({ mutations, deadlineMs, guard, settledUntilMs }: Attempted): Promise<Version | 'again'> {
    const { outstanding, session, latestSeen: begunAfter } = this.#parts.numbering
    const { key } = mutations[0]!
    this.counts.groups++
    // While it is held, no range forgets what the numbers above it came to.
    const hold = outstanding.take()
    const sequence = outstanding.take()
    try {
      return await this.#send(key, { step: 'group', mutations }, deadlineMs, { sequence, guard })
    } catch (error) {
      // It may have been written, before the range was cut: the one of its first key knows, or makes sure that it never
      // will be.
      const begun = { transaction: { sequence, ...session }, primaryKey: key, secondaryKeys: [], begunAfter }
      if (isScattered(error)) return await this.#settle(begun, deadlineMs, unknownAfter(error))
      if (isUnknown(error)) return await this.#settle(begun, settledUntilMs, error)
      throw error
    } finally {
      outstanding.onAnswered(hold)
    }
  }

  async #writeDistributed(attempted: Attempted, tries: number): Promise<Version | 'again'> {
    const { outstanding, session, latestSeen: begunAfter } = this.#parts.numbering
    const { mutations, deadlineMs, guard } = attempted
    this.counts.distributed++
    const primaryKey = mutations[0]!.key
    const before = guard === undefined ? undefined : await this.#recall(primaryKey, guard, deadlineMs)
    if (before !== undefined) return before
    // While it is held, no range forgets what the numbers above it came to: a lock may be asked for again, and so may
    // the outcome.
    const hold = outstanding.take()
    const transaction: TransactionId = { sequence: outstanding.take(), ...session }
    const ended = { transaction, primaryKey, secondaryKeys: mutations.slice(1).map(({ key }) => key), begunAfter }
    try {
      const failures = await this.#lockAll(ended, mutations, deadlineMs, tries)
      if (failures.length === 0) return await this.#commit(ended, attempted)
      this.#endLater(ended)
      const final = failures.find((error) => !isWorthAnotherTry(error))
      if (final !== undefined) throw final
      return 'again'
    } finally {
      outstanding.onAnswered(hold)
    }
  }

  /** All locks have applied. */
  async #commit(
    ended: BegunTransaction,
    { deadlineMs, guard, stillHolds, settledUntilMs }: Attempted,
  ): Promise<Version | 'again'> {
    const { transaction, primaryKey } = ended
    try {
      if (stillHolds !== undefined) {
        const staged = await this.#send(primaryKey, { step: 'stage', transaction }, deadlineMs)
        if (!(await stillHolds(staged - 1))) throw overtaken(undefined)
      }
      const version = await this.#send(primaryKey, { step: 'commit', transaction }, deadlineMs, { guard })
      // With an id, the version may be that of an earlier try.
      this.#endLater(guard === undefined ? { version, ...ended } : ended)
      return version
    } catch (error) {
      if (isUnknown(error)) {
        const settled = await this.#settle(ended, settledUntilMs, error)
        this.#endLater({ version: settled === 'again' ? 0 : settled, ...ended })
        return settled
      }
      this.#endLater(ended)
      // Whoever has aborted it in the meantime has had reason to think that nobody was there.
      if (error instanceof CordilleraError && error.code === 'CONFLICT') return 'again'
      throw error
    }
  }

  /**
   * What an operation has come to whose answer did not arrive; `again`: it never takes effect. Throws `unknown` when
   * nobody says.
   */
  async #settle(
    { transaction, primaryKey, begunAfter }: BegunTransaction,
    untilMs: number,
    unknown: unknown,
  ): Promise<Version | 'again'> {
    const known = await this.abort(transaction, primaryKey, untilMs, begunAfter).catch(() => 'over' as const)
    if (known === 'over') throw unknown
    return known > 0 ? known : 'again'
  }

  /**
   * Locks all keys, those of one range at once; resolves to why not. The first time all ranges are asked together, and nobody waits
   * for another's lock. A transaction that has met one goes from range to range in the order of keys from then on, and waits: of
   * two that want the same keys, the first to have one has the others sooner or later.
   */
  async #lockAll(
    { transaction, primaryKey, secondaryKeys, begunAfter }: BegunTransaction,
    mutations: readonly Mutation[],
    deadlineMs: number,
    tries: number,
  ): Promise<unknown[]> {
    const { clock, random, limits } = this.#parts
    const isOrdered = tries > 0
    const waitsUntilMs = isOrdered ? clock.now() + limits.lockWaitMs + random.below(limits.lockWaitMs) : 0
    const until = { waitsUntilMs, deadlineMs: Math.min(deadlineMs, clock.now() + limits.lockWaitMs + LOCK_ROUND_MS) }
    const groups = this.#byRange(mutations, ({ key }) => key)
    const lock = (group: readonly Mutation[]): Promise<Version> => {
      const hasPrimaryKey = group.some(({ key }) => key === primaryKey)
      const step = {
        step: 'lock',
        transaction,
        begunAfter,
        primaryKey,
        mutations: group,
        secondaryKeys: hasPrimaryKey ? secondaryKeys : [],
      } as const
      return this.#lock(
        hasPrimaryKey ? primaryKey : group[0]!.key,
        step,
        hasPrimaryKey ? transaction.sequence : undefined,
        until,
      )
    }
    if (!isOrdered) {
      const locked = await Promise.allSettled(groups.map(lock))
      return locked.flatMap((one) => (one.status === 'rejected' ? [one.reason] : []))
    }
    const lowest = (group: readonly Mutation[]): Key =>
      group.reduce((low, { key }) => (key < low ? key : low), group[0]!.key)
    for (const group of groups.sort((a, b) => (lowest(a) < lowest(b) ? -1 : 1))) {
      try {
        await lock(group)
      } catch (error) {
        return [error]
      }
    }
    return []
  }

  /**
   * Sends the lock, again and again while another one is in its way. Its number stays: what met a lock is not remembered, and a copy
   * that arrives late, when the transaction is over, must find what the lock came to.
   */
  async #lock(
    key: Key,
    step: TransactionStep,
    number: number | undefined,
    until: { readonly waitsUntilMs: number; readonly deadlineMs: number },
  ): Promise<Version> {
    const { clock, numbering } = this.#parts
    const sequence = number ?? numbering.outstanding.take()
    for (;;) {
      try {
        return await this.#send(key, step, until.deadlineMs, { sequence })
      } catch (error) {
        const isLocked = error instanceof CordilleraError && error.details?.locked === true
        if (!isLocked || clock.now() >= until.waitsUntilMs) throw error
        await this.#pause(0)
      }
    }
  }

  /** As far as is known. */
  #byRange<Item>(items: readonly Item[], keyOf: (item: Item) => Key): Item[][] {
    const groups = new Map<RangeId, Item[]>()
    for (const item of items) {
      const rangeId = this.#parts.rangeOf(keyOf(item))
      const group = groups.get(rangeId)
      if (group === undefined) groups.set(rangeId, [item])
      else group.push(item)
    }
    return [...groups.values()]
  }

  /** What an earlier try of the same operation came to; undefined: nothing yet. */
  async #recall(primaryKey: Key, guard: WriteGuard, deadlineMs: number): Promise<Version | undefined> {
    try {
      return await this.#send(primaryKey, { step: 'recall' }, deadlineMs, { guard })
    } catch (error) {
      if (error instanceof CordilleraError && error.code === 'CONFLICT') return undefined
      throw error
    }
  }

  /** Nobody waits for it: what is left undone here, the leaders of the ranges do after a while. */
  #endLater(ended: BegunTransaction & { readonly version?: Version }): void {
    const { clock, limits, logger } = this.#parts
    const deadlineMs = clock.now() + limits.transactionEndMs
    const { transaction, primaryKey, begunAfter, version } = ended
    const decided =
      version === undefined ? this.abort(transaction, primaryKey, deadlineMs, begunAfter) : Promise.resolve(version)
    decided
      .then((known) => this.end({ ...ended, version: known === 'over' ? 0 : known }, deadlineMs))
      .catch((error) => logger.debug('transaction-left', { error: String(error) }))
  }

  #send(
    key: Key,
    step: TransactionStep,
    deadlineMs: number,
    options: { readonly sequence?: number; readonly guard?: WriteGuard | undefined } = {},
  ): Promise<Version> {
    const { send, numbering } = this.#parts
    const { sequence = numbering.outstanding.take(), guard } = options
    const command: StepCommand = { kind: 'transaction', sequence, key, step, ...(guard === undefined ? {} : { guard }) }
    return new Promise((resolve, reject) => {
      send(command, deadlineMs, (error, version) => (error === undefined ? resolve(version) : reject(error)))
    })
  }

  #pause(tries: number): Promise<void> {
    const { clock, random, limits } = this.#parts
    const mostMs = limits.lockPauseMs * 2 ** Math.min(tries, 5)
    return new Promise((resolve) => clock.after(1 + random.below(mostMs), resolve))
  }
}

/** What locks may take besides waiting for others. */
const LOCK_ROUND_MS = 2_000
/** An interactive transaction that has met conflicts for so long is not tried again. */
const RETRY_MS = 10_000
/** Keys that were read and are looked at by the command that writes; more are read again. */
const CHECKS_MAX = 256

function isUnknown(error: unknown): boolean {
  return error instanceof CordilleraError && error.code === 'OUTCOME_UNKNOWN'
}

function overtaken(cause: unknown): CordilleraError {
  const detail =
    'somebody has written what this transaction has read or was to write; nothing of it was written. Run it again'
  return new CordilleraError('TRANSACTION_CONFLICT', { detail, cause })
}

function isScattered(error: unknown): boolean {
  return error instanceof CordilleraError && error.details?.scattered === true
}

function conflict(): CordilleraError {
  const detail = 'other transactions were in the way of this one for too long; nothing was written. Try again'
  return new CordilleraError('UNAVAILABLE', { detail })
}

function unknownAfter(cause: unknown): CordilleraError {
  const detail =
    'the range was cut while the write was under way, and its outcome did not arrive; read before writing again'
  return new CordilleraError('OUTCOME_UNKNOWN', { detail, cause })
}

/** The lock may have met another one, or nobody who answers; either way the transaction is aborted and tried anew. */
function isWorthAnotherTry(error: unknown): boolean {
  if (!(error instanceof CordilleraError)) return false
  return error.code === 'UNAVAILABLE' || error.code === 'OUTCOME_UNKNOWN' || error.code === 'CONFLICT'
}

/** The last mutation of each key, in the order of first mention. Throws as `write` rejects. */
function checked(mutations: readonly Mutation[]): { readonly distinct: readonly Mutation[]; readonly bytes: number } {
  if (mutations.length === 0) throw new CordilleraError('BAD_REQUEST', { detail: 'a batch of nothing' })
  const distinct = new Map<Key, Mutation>()
  let bytes = 0
  for (const mutation of mutations) {
    const { key } = mutation
    const valueBytes = mutation.kind === 'put' ? mutation.value.length : 0
    const refusal = refuseKey(key.length) ?? refuseValue(valueBytes)
    if (refusal !== undefined) throw refusal
    bytes += key.length + valueBytes
    const before = distinct.get(key)?.guard
    if (before !== undefined && isConditional(before)) {
      throw new CordilleraError('BAD_REQUEST', { detail: 'a key with a condition is written again in the same batch' })
    }
    distinct.set(key, mutation)
  }
  if (bytes <= BATCH_BYTES_MAX) return { distinct: [...distinct.values()], bytes }
  const detail = `a batch of ${bytes} bytes of keys and values; at most ${BATCH_BYTES_MAX} are taken`
  throw new CordilleraError('BATCH_TOO_LARGE', { detail })
}
