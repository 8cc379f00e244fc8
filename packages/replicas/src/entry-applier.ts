import { assert, assertNever, CordilleraError } from '@cordillera/base'
import { ENTRY_HEADER_BYTES, type Entry, EntryType, entryPayload, isConfChange } from '@cordillera/raft-core'
import {
  type AdminCommand,
  abortMerge,
  applyEntry,
  type BlockResult,
  beginMerge,
  compareEpochs,
  conditionsOf,
  type Descriptor,
  decodeAdminCommand,
  decodeReplicaChanges,
  endMerge,
  FLUSH_WEIGHT,
  freeze,
  isFrozen,
  isFrozenBy,
  type MergeCommand,
  merge,
  raiseVersion,
  refuseMerge,
  replicaOnNode,
  type SplitCommand,
  SYSTEM_RANGE_ID,
  splitDescriptor,
  thaw,
} from '@cordillera/ranges'
import type { RangeReply } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import { ApplyStateView } from './apply-state-view.js'
import type { ReplicaContext } from './context.js'
import { changeDescriptor, leaveDescriptor } from './membership.js'
import { isAlone, SPLIT_BASE } from './open-raft-group.js'
import type { PendingBlock } from './pending-proposals.js'
import { WAITING_FLUSHES_MAX } from './store/flush-schedule.js'

/**
 * Applies committed entries to the state and answers their proposers. The outcome of an entry
 * depends only on replicated state.
 */
export class EntryApplier {
  readonly #replica: ReplicaContext
  readonly #store: StateStore
  /** For entries without conditions. */
  readonly #view: ApplyStateView
  /** The rows that the next entry has read so far. */
  #unfinished: ApplyStateView | undefined

  constructor(replica: ReplicaContext) {
    this.#replica = replica
    this.#store = replica.shared.stateStore
    this.#view = new ApplyStateView(replica.state, this.#store)
  }

  /**
   * Returns an error if the entry needs damaged state, or a promise if it needs a slow read or a
   * flush. In both cases nothing has changed, and the next call must be for the same entry.
   */
  apply(entry: Entry): CordilleraError | Promise<unknown> | undefined {
    if (entry.type === EntryType.command) {
      if (this.#isOutOfMemory()) return this.#flush()
      const view = this.#viewFor(entry)
      const obstacle = view.readAhead() ?? view.failure
      this.#unfinished = obstacle === undefined ? undefined : view
      if (obstacle !== undefined) return obstacle
      this.#applyCommands(entry, view)
    } else if (isConfChange(entry.type)) this.#applyChange(entry)
    else if (entry.type === EntryType.admin) {
      const command = decodeAdminCommand(entryPayload(entry))
      if (command.kind === 'merge' && this.#hasLostFreeze(command)) {
        return new CordilleraError('STATE_DAMAGED', {
          detail: `the state of range ${command.right.rangeId} is too old for its merge`,
        })
      }
      this.#applyAdmin(entry, command)
    } else {
      this.#store.apply(this.#replica.state, entry.index, entry.term, [])
      this.#replica.proposals.takeApplied(entry.index, entry.term)
    }
    return undefined
  }

  /**
   * Applies an entry that {@link apply} has refused. Conditions on unreadable values fail. Returns
   * a function that sends the answers.
   */
  applyUnreadable(entry: Entry): () => void {
    const held: PendingBlock[] = []
    const results = this.#applyCommands(entry, this.#viewFor(entry), held)
    this.forgetReads()
    return () => this.#answer(held, results)
  }

  /** Lets the engine correct the rows that the entry reads. See `StateStore.verifyRows`. */
  verifyRowsOf(entry: Entry): Promise<void> {
    const { keys, requests } = conditionsOf(entry.bytes, ENTRY_HEADER_BYTES)!
    return this.#store.verifyRows(keys, requests)
  }

  /** Makes the next call of {@link apply} read afresh. */
  forgetReads(): void {
    this.#unfinished = undefined
  }

  /**
   * Leaders hold back writes while the memtable is full. But entries that are already in a log can
   * arrive faster than flushes, above all on a follower that catches up, and at a start.
   */
  #isOutOfMemory(): boolean {
    const { state, shared } = this.#replica
    const { stateFlushBytes, intentBytesMax } = shared.limits
    const excessBytes = this.#store.flusher.unflushedBytes - (WAITING_FLUSHES_MAX + 1) * stateFlushBytes
    if (excessBytes <= 0 || excessBytes + this.#store.flusher.intentBytes <= intentBytesMax / FLUSH_WEIGHT) return false
    // The system range issues timestamps, so it never waits.
    return state.descriptor.rangeId !== SYSTEM_RANGE_ID && shared.storeMonitor.canFlush
  }

  #flush(): Promise<unknown> {
    const flushed = this.#store.flush()
    // Otherwise every range would read its next entries, and hold them while it waits.
    this.#replica.shared.log.delayLoads(flushed)
    return flushed
  }

  #viewFor(entry: Entry): ApplyStateView {
    if (this.#unfinished !== undefined) return this.#unfinished
    const conditions = conditionsOf(entry.bytes, ENTRY_HEADER_BYTES)
    return conditions === undefined ? this.#view : new ApplyStateView(this.#replica.state, this.#store, conditions)
  }

  #applyAdmin(entry: Entry, command: AdminCommand): void {
    const { core, state, proposals } = this.#replica
    const isEffective = this.#takeEffect(entry, command)
    if (!isEffective) this.#store.apply(state, entry.index, entry.term, [])
    const waiting = proposals.takeApplied(entry.index, entry.term)
    if (waiting !== undefined) this.#answer(waiting, [isEffective ? APPLIED : MISMATCH])
    if (!isEffective) return
    // Merges wait for every replica, and a right half needs votes, so followers should apply soon.
    core.announceCommit()
    if (command.kind !== 'split' && command.kind !== 'merge') this.#replica.onRangeChanged(command)
  }

  #takeEffect(entry: Entry, command: AdminCommand): boolean {
    if (command.kind === 'split') return this.#applySplit(entry, command)
    if (command.kind === 'merge') return this.#applyMerge(entry, command)
    const { state } = this.#replica
    const next = nextDescriptor(state.descriptor, command)
    // A recovery may have lost changes, so no watch may continue across it.
    if (next !== undefined && command.kind === 'recover') state.metadata.recording = undefined
    if (next !== undefined) this.#store.apply(state, entry.index, entry.term, [], next)
    return next !== undefined
  }

  /** With `held`, the waiting requests are added to it instead of being answered. */
  #applyCommands(entry: Entry, view: ApplyStateView, held?: PendingBlock[]): readonly BlockResult[] {
    const { state, order, proposals } = this.#replica
    // Only the proposer needs results.
    const wantResults = proposals.size > 0
    const { recording } = state.metadata
    const frozenAt = isFrozen(state.descriptor) ? state.metadata.changes : undefined
    const applied = applyEntry(view, entry.bytes, ENTRY_HEADER_BYTES, wantResults)
    const { timestamp, commandCount, writes, idempotencyRecords, changes, results } = applied
    // Each store merges its own copy of a frozen range, however much of the log it has applied.
    if (frozenAt !== undefined)
      assert(writes.length === 0 && state.metadata.changes === frozenAt, 'a frozen range does not change')
    order.onApplied(timestamp, timestamp + commandCount - 1)
    this.#store.apply(state, entry.index, entry.term, writes, state.descriptor, idempotencyRecords)
    if (changes !== undefined) {
      const { core, shared } = this.#replica
      this.#store.changes.record(state, recording, writes, changes)
      if (changes.length > 0 && core.role === 'leader') shared.onRecorded?.(state.metadata.recording!, changes)
    }
    const waiting = proposals.takeApplied(entry.index, entry.term)
    if (waiting === undefined) return NO_RESULTS
    if (held === undefined) this.#answer(waiting, results)
    else held.push(...waiting)
    return results
  }

  #applyChange(entry: Entry): void {
    const { state, proposals } = this.#replica
    const { descriptor } = state
    const next = isFrozen(descriptor)
      ? descriptor
      : entry.type === EntryType.leave
        ? leaveDescriptor(descriptor)
        : changeDescriptor(descriptor, decodeReplicaChanges(entryPayload(entry)))
    this.#store.apply(state, entry.index, entry.term, [], next)
    proposals.takeApplied(entry.index, entry.term)
    if (next !== descriptor) this.#replica.onRangeChanged({ kind: 'membership' })
  }

  #applySplit(entry: Entry, command: SplitCommand): boolean {
    const { state } = this.#replica
    const halves = splitDescriptor(state.descriptor, command)
    const at = state.descriptor.replicas.findIndex(({ replicaId }) => replicaId === state.replicaId)
    // A removed replica keeps its whole span until it is destroyed.
    if (typeof halves === 'string' || at < 0) return false
    const half = { replicaId: command.replicaIds[at]!, descriptor: halves.right, applied: SPLIT_BASE }
    const right = this.#store.applySplit(state, entry.index, entry.term, halves.left, half)
    this.#replica.onRangeChanged({ kind: 'split', right })
    return true
  }

  #applyMerge(entry: Entry, command: MergeCommand): boolean {
    const plan = this.#planMerge(command)
    if (plan === undefined) return false
    assert(plan.frozen !== undefined, 'the right range of a merge is frozen on every store')
    const isSameFreeze = compareEpochs(plan.frozen.descriptor.epoch, command.right.epoch) === 0
    assert(isSameFreeze, 'a merge takes the right range as its proposer saw it')
    this.#store.applyMerge(this.#replica.state, entry.index, entry.term, plan.whole, plan.frozen)
    this.#replica.onRangeChanged({ kind: 'merge', right: plan.frozen })
    return true
  }

  /**
   * The proposer checked that the freeze was durable on every store. If it is missing here, the
   * state database has lost writes since then, and the peers must replace this replica.
   */
  #hasLostFreeze(command: MergeCommand): boolean {
    const plan = this.#planMerge(command)
    return plan !== undefined && plan.frozen === undefined && !isAlone(this.#replica.state)
  }

  /** Returns undefined if the command has no effect. */
  #planMerge({ epoch, attempt, right }: MergeCommand) {
    const { descriptor, replicaId: own } = this.#replica.state
    const member = descriptor.replicas.find(({ replicaId }) => replicaId === own)
    const whole = member === undefined ? undefined : merge(descriptor, epoch, right, attempt)
    if (member === undefined || whole === undefined) return undefined
    const merged = this.#store.replicas.get(replicaOnNode(right, member.nodeId)!.replicaId)
    const isReady = merged !== undefined && isFrozenBy(merged.descriptor, descriptor.rangeId, attempt)
    return { whole, frozen: isReady ? merged : undefined }
  }

  #answer(waiting: readonly PendingBlock[], results: readonly BlockResult[]): void {
    assert(waiting.length === results.length, 'an entry has a result for every block')
    for (let i = 0; i < waiting.length; i++) {
      const result = results[i]!
      const reply: RangeReply =
        result.kind === 'applied'
          ? { kind: 'written', outcomes: result.outcomes }
          : this.#replica.refused('epoch-mismatch')
      waiting[i]!.reply(reply)
    }
  }
}

/** Returns undefined if the command has no effect. */
function nextDescriptor(
  descriptor: Descriptor,
  command: Exclude<AdminCommand, SplitCommand | MergeCommand>,
): Descriptor | undefined {
  switch (command.kind) {
    case 'begin':
      return beginMerge(descriptor, command.version, command.rightId, command.attempt)
    case 'freeze':
      return freeze(descriptor, command.version, command.leftId, command.attempt)
    case 'abort':
      return abortMerge(descriptor, command.attempt)
    case 'thaw':
      return thaw(descriptor, command.version, command.leftId, command.attempt)
    case 'end':
      return endMerge(descriptor, command.attempt)
    case 'refuse':
      return refuseMerge(descriptor, command.rightId, command.attempt)
    case 'recover':
      return raiseVersion(descriptor, command.version)
    default:
      return assertNever(command)
  }
}

const NO_RESULTS: readonly BlockResult[] = []
const MISMATCH: BlockResult = { kind: 'epoch-mismatch' }
const APPLIED: BlockResult = { kind: 'applied', outcomes: [] }
