import {
  assert,
  assertNever,
  type CordilleraError,
  type Key,
  type LogIndex,
  type Term,
  type Version,
} from '@cordillera/base'
import { ENTRY_HEADER_BYTES, type Entry, EntryType, entryPayload, isChange } from '@cordillera/raft-core'
import {
  type AdminCommand,
  type ApplyView,
  abortMerge,
  applyEntry,
  type BlockResult,
  beginMerge,
  conditionsOf,
  type Descriptor,
  decodeAdminCommand,
  decodeReplicaChanges,
  type EntryConditions,
  endMerge,
  freeze,
  type IdempotencyRecord,
  isFrozen,
  isFrozenBy,
  type MergeCommand,
  merge,
  placeOn,
  raiseVersion,
  refuseMerge,
  type SplitCommand,
  spanContains,
  splitDescriptor,
  thaw,
  UNREADABLE,
} from '@cordillera/ranges'
import type { RangeReply, RefusedReply } from '@cordillera/rpc'
import { isReadFailure, type NewReplica, type ReplicaState, type StateStore } from '@cordillera/storage'
import { changeDescriptor, leaveDescriptor } from './membership.js'
import type { PendingBlock, Proposals } from './proposals.js'
import type { TimestampOrder } from './timestamp-order.js'

/**
 * What committed entries do to one replica's part of the state, in the order of the log, and the answers to those who proposed
 * them here.
 *
 * Whether an entry takes effect is decided from the replicated state alone. A range that is cut keeps its log; the right half
 * begins one of its own, behind the entry (1, 1) that nobody has: who has no right half gets it by a snapshot.
 */
export interface EntryApplierParts {
  readonly state: ReplicaState
  readonly store: StateStore
  readonly order: TimestampOrder
  readonly proposals: Proposals
  refused(reason: RefusedReply['reason']): RefusedReply
  /** The entry at the applied index has changed who is in the range. */
  onReplicasChanged(): void
  /** It has cut the range: `right` is the other half's replica on this store. */
  onSplit(right: ReplicaState): void
  /** It has merged the range with its right neighbour: `right` was that one's replica on this store. */
  onMerged(right: ReplicaState): void
  /** It was a command to the range, and has taken effect. */
  onAdminApplied(command: AdminCommand): void
}

/** Where the log of a right half begins. */
export const SPLIT_BASE: { readonly index: LogIndex; readonly term: Term } = { index: 1, term: 1 }

/**
 * Versions that the conditions of the current entry need. Entries are applied one at a time, so one
 * map is enough.
 */
const readAhead = new Map<Key, Version>()
/** Idempotency records that the current entry needs, by id and key. */
const recordsAhead = new Map<string, IdempotencyRecord | 'unreadable' | undefined>()

/** A class, and no literal with getters: V8 would give each of thousands a shape of its own. */
class StateView implements ApplyView {
  readonly #state: ReplicaState
  readonly #store: StateStore

  constructor(state: ReplicaState, store: StateStore) {
    this.#state = state
    this.#store = store
  }

  get descriptor(): Descriptor {
    return this.#state.descriptor
  }

  get dedupTable(): ReplicaState['dedupTable'] {
    return this.#state.dedupTable
  }

  /**
   * Reads the versions that the conditions need, before anything changes. Returns the error if a
   * read fails. With `isDecided`, it returns no error, and such versions are {@link UNREADABLE}.
   */
  readAhead({ keys, requests, timestamp }: EntryConditions, isDecided: boolean): CordilleraError | undefined {
    readAhead.clear()
    recordsAhead.clear()
    for (const { key, id } of requests) {
      if (!spanContains(this.descriptor, key)) continue
      try {
        recordsAhead.set(id + key, this.#store.idempotencyRecordOf(key, id))
      } catch (error) {
        if (!isReadFailure(error)) throw error
        if (!isDecided) return error
        recordsAhead.set(id + key, 'unreadable')
      }
    }
    for (const key of keys) {
      if (!spanContains(this.descriptor, key)) continue
      try {
        readAhead.set(key, this.#store.versionOf(key, timestamp))
      } catch (error) {
        if (!isReadFailure(error)) throw error
        if (!isDecided) return error
        readAhead.set(key, UNREADABLE)
      }
    }
    return undefined
  }

  versionOf(key: Key, at: Version): Version {
    return readAhead.get(key) ?? this.#store.versionOf(key, at)
  }

  endOf(key: Key, at: Version): Version {
    if (readAhead.get(key) === UNREADABLE) return 0
    const { expiresAt = 0 } = this.#store.get(key) ?? {}
    return expiresAt <= at ? expiresAt : 0
  }

  idempotencyRecordOf(key: Key, id: string): IdempotencyRecord | 'unreadable' | undefined {
    return recordsAhead.get(id + key)
  }
}

export class EntryApplier {
  readonly #parts: EntryApplierParts
  readonly #view: StateView

  constructor(parts: EntryApplierParts) {
    this.#parts = parts
    this.#view = new StateView(parts.state, parts.store)
  }

  /**
   * Returns an error if a condition needs a value that cannot be read here. Nothing has changed
   * then, because another replica may be able to read the value.
   */
  apply(entry: Entry): CordilleraError | undefined {
    if (entry.type === EntryType.command) {
      const conditions = conditionsOf(entry.bytes, ENTRY_HEADER_BYTES)
      const failure = conditions && this.#view.readAhead(conditions, false)
      if (failure !== undefined) return failure
      this.#applyCommands(entry)
    } else if (isChange(entry.type)) this.#applyChange(entry)
    else if (entry.type === EntryType.admin) this.#applyAdmin(entry, decodeAdminCommand(entryPayload(entry)))
    else {
      this.#parts.store.apply(this.#parts.state, entry.index, entry.term, [])
      this.#parts.proposals.takeApplied(entry.index, entry.term)
    }
    return undefined
  }

  /**
   * Applies an entry that {@link apply} has refused. Conditions on unreadable values fail. Returns
   * a function that sends the answers.
   */
  applyUnreadable(entry: Entry): () => void {
    this.#view.readAhead(conditionsOf(entry.bytes, ENTRY_HEADER_BYTES)!, true)
    const held: PendingBlock[] = []
    const results = this.#applyCommands(entry, held)
    return () => this.#answer(held, results)
  }

  #applyAdmin(entry: Entry, command: AdminCommand): void {
    const { proposals, onAdminApplied } = this.#parts
    const isEffective = this.#takeEffect(entry, command)
    const waiting = proposals.takeApplied(entry.index, entry.term)
    if (waiting !== undefined) this.#answer(waiting, [isEffective ? APPLIED : MISMATCH])
    if (isEffective) onAdminApplied(command)
  }

  /** False: it has none. */
  #takeEffect(entry: Entry, command: AdminCommand): boolean {
    if (command.kind === 'split') return this.#applySplit(entry, command)
    if (command.kind === 'merge') return this.#applyMerge(entry, command)
    const { state, store } = this.#parts
    const next = nextDescriptor(state.descriptor, command)
    store.apply(state, entry.index, entry.term, [], next)
    return next !== undefined
  }

  /** With `held`, the waiting requests are added to it instead of being answered. */
  #applyCommands(entry: Entry, held?: PendingBlock[]): readonly BlockResult[] {
    const { state, store, order, proposals } = this.#parts
    // Only a proposer needs results: a leader, or one that was.
    const wantResults = proposals.size > 0
    const applied = applyEntry(this.#view, entry.bytes, ENTRY_HEADER_BYTES, wantResults)
    const { timestamp, commandCount, writes, idempotencyRecords, results } = applied
    order.onApplied(timestamp, timestamp + commandCount - 1)
    store.apply(state, entry.index, entry.term, writes, state.descriptor, idempotencyRecords)
    const waiting = proposals.takeApplied(entry.index, entry.term)
    if (waiting === undefined) return NO_RESULTS
    if (held === undefined) this.#answer(waiting, results)
    else held.push(...waiting)
    return results
  }

  #applyChange(entry: Entry): void {
    const { state, store, proposals, onReplicasChanged } = this.#parts
    const { descriptor } = state
    const next = isFrozen(descriptor)
      ? descriptor
      : entry.type === EntryType.leave
        ? leaveDescriptor(descriptor)
        : changeDescriptor(descriptor, decodeReplicaChanges(entryPayload(entry)))
    store.apply(state, entry.index, entry.term, [], next)
    proposals.takeApplied(entry.index, entry.term)
    if (next !== descriptor) onReplicasChanged()
  }

  #applySplit(entry: Entry, command: SplitCommand): boolean {
    const { state, store, onSplit } = this.#parts
    const halves = this.#decideSplit(command)
    if (halves === undefined) store.apply(state, entry.index, entry.term, [])
    else onSplit(store.applySplit(state, entry.index, entry.term, halves.left, halves.right))
    return halves !== undefined
  }

  #applyMerge(entry: Entry, { epoch, attempt, right }: MergeCommand): boolean {
    const { state, store, onMerged } = this.#parts
    const { descriptor, replicaId: own } = state
    const place = descriptor.replicas.find(({ replicaId }) => replicaId === own)
    const whole = place === undefined ? undefined : merge(descriptor, epoch, right, attempt)
    if (place === undefined || whole === undefined) {
      store.apply(state, entry.index, entry.term, [])
      return false
    }
    const going = store.replicas.get(placeOn(right, place.nodeId)!.replicaId)
    // Who proposed this has made sure of it, and it is durable.
    assert(
      going !== undefined && isFrozenBy(going.descriptor, descriptor.rangeId, attempt),
      'the right of a merge is frozen on every store',
    )
    store.applyMerge(state, entry.index, entry.term, whole, going)
    onMerged(going)
    return true
  }

  /** Undefined: it has no effect. */
  #decideSplit(command: SplitCommand): { readonly left: Descriptor; readonly right: NewReplica } | undefined {
    const { descriptor, replicaId: own } = this.#parts.state
    const halves = splitDescriptor(descriptor, command)
    if (typeof halves === 'string') return undefined
    const at = descriptor.replicas.findIndex(({ replicaId }) => replicaId === own)
    // One that was removed keeps its whole span until it is destroyed, with everything in it.
    if (at < 0) return undefined
    const { left, right: half } = halves
    return { left, right: { replicaId: command.replicaIds[at]!, descriptor: half, applied: SPLIT_BASE } }
  }

  #answer(waiting: readonly PendingBlock[], results: readonly BlockResult[]): void {
    assert(waiting.length === results.length, 'an entry has a result for every block')
    for (let i = 0; i < waiting.length; i++) {
      const result = results[i]!
      const reply: RangeReply =
        result.kind === 'applied'
          ? { kind: 'written', outcomes: result.outcomes }
          : this.#parts.refused('epoch-mismatch')
      waiting[i]!.reply(reply)
    }
  }
}

/** What commands make of a range of the same span; undefined: they have no effect. */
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
