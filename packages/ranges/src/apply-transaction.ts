import type { Key, Version } from '@cordillera/base'
import type { DedupTable } from './dedup-table.js'
import { type Span, spanContains } from './descriptor.js'
import {
  mismatchOutcome,
  OUTCOME_ABORTED,
  OUTCOME_EXPIRED,
  OUTCOME_LOCKED,
  OUTCOME_TABLE_FULL,
  OUTCOME_UNREADABLE,
  type OutcomeCode,
} from './outcome.js'
import {
  isBlind,
  keysOfStep,
  type Mutation,
  type TransactionId,
  type TransactionStep,
  writeOf,
} from './transaction-command.js'
import {
  type Intent,
  isSameTransaction,
  TRANSACTIONS_BYTES_MAX,
  type TransactionRecord,
  type TransactionTable,
} from './transaction-table.js'
import type { Write } from './write.js'
import type { WriteBlock } from './write-block.js'
import { isConditional, type WriteGuard } from './write-guard.js'

/**
 * What a part of a transaction does to a range when it applies: a function of the range's state, which it changes, and the
 * command. Every step may come late, twice, or to a transaction that is over; the argument why that is harmless, and why
 * readers see all of a transaction or nothing, is in `decisions/0003-transactions.md`.
 */
export interface TransactionView {
  readonly dedupTable: DedupTable
  /** The newest version of a key, what the entry has done so far included; 0 when it is absent. */
  newestOf(key: Key): Version
  /** No deletion of an absent key was later, and no end of what expired there. */
  absentSince(key: Key): Version
  /** In the order of calls. */
  write(write: Write): void
}

/** Whether the step touches nothing outside of the span. Its key does not, either. */
export function isStepWithin(span: Span, step: TransactionStep): boolean {
  return keysOfStep(step).every((key) => spanContains(span, key))
}

/** `version` is the command's. */
export function applyTransactionStep(view: TransactionView, step: TransactionStep, version: Version): OutcomeCode {
  switch (step.step) {
    case 'group':
      return applyGroup(view, step.mutations, version)
    case 'lock':
      return lock(view, step, version)
    case 'commit':
      return commit(view, step.transaction, version)
    case 'stage':
      return stage(view, step.transaction, version)
    case 'abort':
      return abort(view, step.transaction, step.begunAfter, version)
    case 'resolve':
      // A commit is older than whatever tells of it. Something else would give a key a version from the future.
      if (step.version >= version) return OUTCOME_ABORTED
      for (const key of step.keys) resolve(view, step.transaction, key, step.version)
      return version
    case 'recall':
      return OUTCOME_ABORTED
    case 'forget': {
      const { transactions } = view.dedupTable
      const state = transactions.recordOf(step.transaction)?.state
      if (state === 'committed' || state === 'aborted') transactions.removeRecord(step.transaction)
      return version
    }
  }
}

/** The version of a value that cannot be read. Every condition on the key fails. */
export const UNREADABLE: Version = -1

/** Against which version the guard fails, as an outcome; undefined: it holds. `newest` is the key's newest version. */
export function failedGuard(
  guard: WriteGuard | undefined,
  newest: Version,
  absentSince: () => Version,
): OutcomeCode | undefined {
  if (guard === undefined) return undefined
  if (newest === UNREADABLE) return OUTCOME_UNREADABLE
  const { ifVersion, ifPresent, notAfter } = guard
  const isMet = (ifVersion === undefined || ifVersion === newest) && (ifPresent === undefined || newest !== 0)
  if (!isMet) return mismatchOutcome(newest)
  if (notAfter === undefined) return undefined
  const changedAt = newest === 0 ? absentSince() : newest
  return changedAt <= notAfter ? undefined : mismatchOutcome(changedAt)
}

/** Whoever reads a locked key asks for the record of each of its locks. */
const INTENTS_PER_KEY_MAX = 16

/**
 * Whether every command of the block would meet a lock if it applied now, and change nothing. Nothing is lost by not proposing such a
 * block: whoever sends it again later finds what it came to if it was applied before.
 */
export function meetsOnlyClosedIntents({ commands }: WriteBlock, transactions: TransactionTable): boolean {
  return commands.every((command) => {
    if (command.kind !== 'transaction') return waits(transactions, [command.key])
    const { step } = command
    if (step.step === 'group')
      return waits(
        transactions,
        step.mutations.map(({ key }) => key),
      )
    // Its own locks are there when it comes again.
    if (step.step !== 'lock' || step.mutations.some(({ key }) => heldBy(transactions, key, step.transaction)))
      return false
    const alone = step.mutations.filter((mutation) => !isBlind(mutation)).map(({ key }) => key)
    if (alone.length > 0) return waits(transactions, alone)
    return step.mutations.some(({ key }) => !isOpen(transactions.intentsOf(key)))
  })
}

/** Whether who wants these keys for himself meets locks, all of them closed: the first to wait takes an entry, which closes them. */
function waits(transactions: TransactionTable, keys: readonly Key[]): boolean {
  const locked = keys.map((key) => transactions.intentsOf(key)).filter(({ length }) => length > 0)
  return locked.length > 0 && locked.every(([first]) => first!.isLast)
}

/** Whether a lock without a condition may join these, or be the first. */
function isOpen(intents: readonly Intent[]): boolean {
  return intents.length === 0 || (intents.length < INTENTS_PER_KEY_MAX && !intents[0]!.isLast)
}

function heldBy(transactions: TransactionTable, key: Key, transaction: TransactionId): Intent | undefined {
  return transactions.intentsOf(key).find((lock) => isSameTransaction(lock.transaction, transaction))
}

function applyGroup(view: TransactionView, mutations: readonly Mutation[], version: Version): OutcomeCode {
  const refusal = refusalOf(view, mutations, ({ key }) => view.dedupTable.transactions.closeIfLocked(key))
  if (refusal !== undefined) return refusal
  for (const mutation of mutations) takeEffect(view, mutation, version)
  return version
}

function lock(
  view: TransactionView,
  { transaction, primaryKey, mutations, secondaryKeys }: Extract<TransactionStep, { step: 'lock' }>,
  version: Version,
): OutcomeCode {
  const { transactions } = view.dedupTable
  const refusal = refusalOf(view, mutations, (mutation) => !mayLock(transactions, mutation, transaction))
  if (refusal !== undefined) return refusal
  if (transactions.bytes >= TRANSACTIONS_BYTES_MAX) return OUTCOME_TABLE_FULL
  for (const mutation of mutations) {
    if (mutation.key === primaryKey) {
      transactions.setRecord({ transaction, primaryKey, secondaryKeys, state: 'pending', version: 0 })
    }
    transactions.addIntent({
      transaction,
      primaryKey,
      mutation,
      since: version,
      version: 0,
      isLast: !isBlind(mutation),
    })
  }
  return version
}

/**
 * Those who write a key whatever it holds lock it together: they have nothing to agree on but their order, which is that of their
 * versions. Whoever has a condition wants it for himself.
 */
function mayLock(transactions: TransactionTable, mutation: Mutation, transaction: TransactionId): boolean {
  const { key } = mutation
  if (!isBlind(mutation)) return !transactions.closeIfLocked(key)
  return isOpen(transactions.intentsOf(key)) && heldBy(transactions, key, transaction) === undefined
}

/** One of the keys is kept from the mutation, or the guard of one fails; undefined: neither. */
function refusalOf(
  view: TransactionView,
  mutations: readonly Mutation[],
  isKept: (mutation: Mutation) => boolean,
): OutcomeCode | undefined {
  // All of them are asked: who is kept from several keys closes them all.
  let isLocked = false
  for (const mutation of mutations) if (isKept(mutation)) isLocked = true
  if (isLocked) return OUTCOME_LOCKED
  for (const { key, guard } of mutations) {
    // To look for a version may take a read of the disk.
    if (guard === undefined || !isConditional(guard)) continue
    const failure = failedGuard(guard, view.newestOf(key), () => view.absentSince(key))
    if (failure !== undefined) return failure
  }
  return undefined
}

function commit(view: TransactionView, transaction: TransactionId, version: Version): OutcomeCode {
  const record = view.dedupTable.transactions.recordOf(transaction)
  if (record?.state === 'committed') return record.version
  if (record === undefined || record.state === 'aborted') return OUTCOME_ABORTED
  const decided = record.state === 'staged' ? record.version : version
  decide(view, { ...record, state: 'committed', version: decided })
  return decided
}

function stage({ dedupTable }: TransactionView, transaction: TransactionId, version: Version): OutcomeCode {
  const record = dedupTable.transactions.recordOf(transaction)
  if (record === undefined || record.state === 'aborted') return OUTCOME_ABORTED
  if (record.state !== 'pending') return record.version
  dedupTable.transactions.setRecord({ ...record, state: 'staged', version })
  return version
}

function abort(view: TransactionView, transaction: TransactionId, begunAfter: Version, version: Version): OutcomeCode {
  const { dedupTable } = view
  const record = dedupTable.transactions.recordOf(transaction)
  if (record?.state === 'committed') return record.version
  if (record !== undefined) {
    if (record.state !== 'aborted') decide(view, { ...record, state: 'aborted', version: 0 })
    return OUTCOME_ABORTED
  }
  // It has not begun here, or it is over. Either way it does not begin from now on.
  const outcome = dedupTable.preventOperation(transaction, begunAfter, version)
  return outcome > 0 || outcome === OUTCOME_EXPIRED ? outcome : OUTCOME_ABORTED
}

/** The record says so from now on, the operation that began it came to that, and the locks that are here are resolved. */
function decide(view: TransactionView, record: TransactionRecord): void {
  const { dedupTable } = view
  const { transaction, primaryKey, secondaryKeys, version } = record
  dedupTable.transactions.setRecord(record)
  dedupTable.decide(transaction, version > 0 ? version : OUTCOME_ABORTED)
  for (const key of [primaryKey, ...secondaryKeys]) resolve(view, transaction, key, version)
}

/** What the key is locked with for the transaction takes effect at `version`; with 0, not at all. */
function resolve(view: TransactionView, transaction: TransactionId, key: Key, version: Version): void {
  const { transactions } = view.dedupTable
  const held = heldBy(transactions, key, transaction)
  if (held === undefined || held.version > 0) return
  transactions.removeIntent(held)
  // One that came behind the commit was a copy of one that has been resolved: others may have written since.
  const isCommitted = version > held.since
  if (isCommitted && transactions.intentsOf(key).length === 0) takeEffect(view, held.mutation, version)
  else {
    if (isCommitted) transactions.addIntent({ ...held, version })
    takeEffectInOrder(view, key)
  }
}

/** Of the key's changes that have committed, those take effect that no other one can come before any more. */
function takeEffectInOrder(view: TransactionView, key: Key): void {
  const { transactions } = view.dedupTable
  for (;;) {
    const held = transactions.intentsOf(key)
    let next: Intent | undefined
    for (const lock of held) if (lock.version > 0 && (next === undefined || lock.version < next.version)) next = lock
    if (next === undefined) return
    const { version } = next
    // Whatever an undecided one comes to has a higher version than its lock.
    if (held.some((lock) => lock.version === 0 && lock.since < version)) return
    transactions.removeIntent(next)
    takeEffect(view, next.mutation, version)
  }
}

function takeEffect(view: TransactionView, mutation: Mutation, version: Version): void {
  if (mutation.kind !== 'check') view.write(writeOf(mutation, version))
}
