import { Buffer } from 'node:buffer'
import { keyFromBytes, type LogIndex, PROTOCOL_NEWEST, type RangeId, type ReplicaId, type Term } from '@cordillera/base'
import {
  type Configuration,
  type Entry,
  type HardState,
  isQuorum,
  type Message,
  type Ready,
} from '@cordillera/raft-core'
import { type Descriptor, encodeDescriptor, VERSIONS_PER_RECOVERY } from '@cordillera/ranges'

export interface CheckedReplica {
  readonly replicaId: ReplicaId
  readonly descriptor: Pick<Descriptor, 'rangeId' | 'start' | 'end' | 'epoch'>
  readonly core: {
    readonly role: string
    readonly term: Term
    readonly commitIndex: LogIndex
    readonly configuration: Configuration
  }
  readonly log: {
    readonly compactedIndex: LogIndex
    readonly lastIndex: LogIndex
    readonly hardState: HardState
    termAt(index: LogIndex): Term | undefined
  }
  readonly state: { readonly appliedIndex: LogIndex; readonly appliedTerm: Term }
}

interface HasDescriptor {
  readonly descriptor: Descriptor
}

interface HasMetadata {
  readonly metadata: { encode(protocol: number): Uint8Array }
}

type CheckedReady = Pick<
  Ready,
  'entries' | 'hardState' | 'syncToken' | 'committed' | 'roleChange' | 'messages' | 'messagesAfterSync'
>

/** The writes of one replica. They outlive its process, so that recovery can be checked. */
interface Written {
  lastIndex: LogIndex
  term: Term
  vote: ReplicaId
  commitIndex: LogIndex
  appliedIndex: LogIndex
  /** A snapshot covers the entries up to `baseIndex`. */
  durable: {
    readonly terms: Map<LogIndex, Term>
    baseIndex: LogIndex
    lastIndex: LogIndex
    term: Term
    vote: ReplicaId
  }
  unsynced: { readonly token: number; readonly entries: readonly Entry[]; readonly hardState: HardState | undefined }[]
}

interface RangeHistory {
  readonly leaders: Map<Term, ReplicaId>
  /** Maps `index:term` to the previous entry's term and this entry's bytes. */
  readonly entries: Map<string, string>
  /** Each entry was committed in `inTerm` or earlier. */
  readonly committed: Map<LogIndex, { readonly term: Term; readonly bytes: string; readonly inTerm: Term }>
  committedIndex: LogIndex
  /** In log order. Each takes effect once a replica has applied `afterIndex`. */
  readonly configurations: { readonly afterIndex: LogIndex; readonly configuration: Configuration }[]
}

/** One bug causes many violations, and the first ones explain it. */
const VIOLATIONS_MAX = 20

/** Marks a range that was merged into its left neighbour. */
const MERGED: CheckedReplica['descriptor'] = { rangeId: 0, start: '', end: '', epoch: { version: 0, confVersion: 0 } }

/**
 * Checks these invariants at every step of every replica. The first five are from figure 3 of the
 * Raft paper.
 *
 * - Election safety: a term has at most one leader.
 * - Leader append-only: a leader never overwrites its log.
 * - Log matching: entries with equal index and term have equal bytes and equal preceding terms.
 * - Leader completeness: a leader has all entries committed in earlier terms.
 * - State machine safety: replicas apply the same entries in order, once per process. A snapshot
 *   never moves a replica backwards.
 * - Durability: a committed entry is durable on a quorum (on both, in a joint configuration), and
 *   synced data survives a crash.
 * - Promises: votes, candidacies and acknowledgements are durable before they are sent.
 * - Hard state: terms and commit indexes never decrease, and a vote never changes within its term.
 * - Splits and merges have the same result on every replica.
 * - Coverage: the newest descriptors cover every key once, and ranges on one store never overlap.
 *
 * The checker remembers every write, so it also compares replicas that never met. After a forced
 * recovery, it checks the old and the new history of the range separately.
 */
export class RaftChecker {
  readonly violations: string[] = []
  readonly #ranges = new Map<string, RangeHistory>()
  readonly #replicas = new Map<ReplicaId, Written>()
  /** The result of each split, by range and log index. */
  readonly #splits = new Map<string, string>()
  readonly #merges = new Map<string, string>()
  /** The newest descriptor of each range. Undefined after a forced recovery. */
  #tiling: Map<RangeId, CheckedReplica['descriptor']> | undefined = new Map()

  onOpened(replica: CheckedReplica): void {
    const { log } = replica
    const before = this.#replicas.get(replica.replicaId)
    if (before !== undefined) this.#checkRecovered(replica, before)
    const { term, vote } = log.hardState
    const terms = new Map<LogIndex, Term>()
    for (let index = log.compactedIndex; index <= log.lastIndex; index++) terms.set(index, log.termAt(index)!)
    this.#replicas.set(replica.replicaId, {
      lastIndex: log.lastIndex,
      term,
      vote,
      commitIndex: 0,
      appliedIndex: replica.state.appliedIndex,
      durable: { terms, baseIndex: log.compactedIndex, lastIndex: log.lastIndex, term, vote },
      unsynced: [],
    })
    this.onConfiguration(replica)
    this.#noteRange(replica.descriptor)
  }

  onConfiguration(replica: CheckedReplica): void {
    const { configurations } = this.#range(replica)
    const afterIndex = replica.state.appliedIndex
    const newest = configurations.at(-1)
    if (newest !== undefined && newest.afterIndex >= afterIndex) return
    // A restart or a snapshot reports a known configuration at a later index. That is no change.
    const { configuration } = replica.core
    if (JSON.stringify(configuration) === JSON.stringify(newest?.configuration)) return
    configurations.push({ afterIndex, configuration })
  }

  /** Called after a snapshot has replaced the state, and the log too if it did not match. */
  onRestored(replica: CheckedReplica): void {
    const { log, state } = replica
    const written = this.#replicas.get(replica.replicaId)!
    const { appliedIndex: index, appliedTerm: term } = state
    if (index <= written.appliedIndex)
      this.#fail(`state machine safety: a snapshot rewinds the replica to ${index}`, replica)
    const known = this.#range(replica).committed.get(index)
    if (known === undefined || known.term !== term) {
      this.#fail(`state machine safety: a snapshot of entry ${index} of term ${term}, which was not committed`, replica)
    }
    written.appliedIndex = index
    const { durable } = written
    durable.baseIndex = Math.max(durable.baseIndex, index)
    this.onConfiguration(replica)
    if (log.compactedIndex < index) return
    // The log was discarded, including the entries that are still being written.
    durable.terms.clear()
    durable.terms.set(index, term)
    durable.lastIndex = index
    written.lastIndex = index
    written.unsynced = written.unsynced.map((one) => ({ ...one, entries: [] }))
  }

  onSplit(replica: CheckedReplica & HasDescriptor, right: HasDescriptor & CheckedReplica['state']): void {
    const { descriptor, state } = replica
    const at = `${historyOf(descriptor)}:${state.appliedIndex}`
    const halves = `${textOf(descriptor)} ${textOf(right.descriptor)}`
    const known = this.#splits.get(at)
    if (known === undefined) this.#splits.set(at, halves)
    else if (known !== halves) this.#fail(`split: ${halves} here and ${known} there`, replica)
    const { committed, committedIndex } = this.#range(right)
    const { appliedIndex: index, appliedTerm: term } = right
    if (committedIndex > 0 && known === undefined) this.#fail('split: the right half already existed', replica)
    // The right half's log starts after this entry.
    committed.set(index, { term, bytes: '', inTerm: term })
    this.#range(right).committedIndex = Math.max(committedIndex, index)
    if (known !== undefined) return
    this.#noteRange(descriptor)
    this.#noteRange(right.descriptor)
    this.#checkTiling()
  }

  onMerged(replica: CheckedReplica & HasDescriptor, right: HasDescriptor & HasMetadata): void {
    const { descriptor, state } = replica
    const at = `${historyOf(descriptor)}:${state.appliedIndex}`
    const metadata = Buffer.from(right.metadata.encode(PROTOCOL_NEWEST)).toString('hex')
    const whole = `${textOf(descriptor)} ${textOf(right.descriptor)} ${metadata}`
    const known = this.#merges.get(at)
    if (known === undefined) this.#merges.set(at, whole)
    else if (known !== whole) this.#fail(`merge: ${whole} here and ${known} there`, replica)
    if (known !== undefined) return
    this.#noteRange(descriptor)
    // The marker keeps a lagging replica from bringing the range back. Ids are never reused.
    this.#tiling?.set(right.descriptor.rangeId, MERGED)
    this.#checkTiling()
  }

  /** Called when the entries of `ready` are in the log but not yet durable. */
  onReady(replica: CheckedReplica, ready: CheckedReady): void {
    const written = this.#replicas.get(replica.replicaId)!
    const range = this.#range(replica)
    if (ready.hardState !== undefined) this.#onHardState(replica, written, ready.hardState)
    this.#onEntries(replica, written, range, ready)
    if (ready.syncToken > 0) {
      written.unsynced.push({ token: ready.syncToken, entries: ready.entries, hardState: ready.hardState })
    }
    if (replica.core.commitIndex < written.commitIndex) this.#fail('the commit index goes back', replica)
    written.commitIndex = replica.core.commitIndex
    this.#checkSent(replica, written, ready.messages)
    if (ready.syncToken === 0) this.#checkSent(replica, written, ready.messagesAfterSync)
    for (const entry of ready.committed) this.#onCommitted(replica, written, range, entry)
  }

  onSynced(replica: CheckedReplica, ready: CheckedReady): void {
    const written = this.#replicas.get(replica.replicaId)!
    const { unsynced, durable } = written
    while (unsynced.length > 0 && unsynced[0]!.token <= ready.syncToken) {
      const { entries, hardState } = unsynced.shift()!
      for (const { index, term } of entries) {
        durable.terms.set(index, term)
        durable.lastIndex = index
      }
      if (hardState !== undefined) {
        durable.term = hardState.term
        durable.vote = hardState.vote
      }
    }
    this.#checkSent(replica, written, ready.messagesAfterSync)
  }

  /** Votes and acknowledgements must be durable when sent, unless a later term already is. */
  #checkSent(replica: CheckedReplica, { durable }: Written, messages: readonly Message[]): void {
    for (const message of messages) {
      if (message.term < durable.term) continue
      const isVote = message.kind === 'vote-reply' && message.granted && !message.pre
      const isCandidacy = message.kind === 'vote-request' && !message.pre
      if (isVote || isCandidacy) {
        const votedFor = isVote ? message.to : message.from
        if (durable.term !== message.term || durable.vote !== votedFor) {
          this.#fail(`promises: a vote for ${votedFor} is sent before it is durable`, replica)
        }
      } else if (message.kind === 'append-reply' && message.accepted) {
        const isDurable = message.index <= Math.max(durable.baseIndex, durable.lastIndex)
        if (!isDurable) this.#fail(`promises: entry ${message.index} is acknowledged before it is durable`, replica)
      }
    }
  }

  /** Whether any replica has merged the range into its neighbour. False after a forced recovery. */
  isMerged(rangeId: RangeId): boolean {
    return this.#tiling?.get(rangeId) === MERGED
  }

  /** Checks that the ranges do not overlap. With `isWhole`, they must also cover all keys. */
  checkSpans(descriptors: readonly CheckedReplica['descriptor'][], isWhole: boolean): void {
    const sorted = [...descriptors].sort((a, b) => (a.start < b.start ? -1 : a.start > b.start ? 1 : 0))
    if (isWhole && sorted[0]?.start !== '') this.#note('coverage: no range has the first key')
    for (const [i, { rangeId, end }] of sorted.entries()) {
      const next = sorted[i + 1]
      if (next === undefined) {
        if (isWhole && end !== null) this.#note(`coverage: range ${rangeId} is the last and has an end`)
      } else if (end === null || end > next.start) {
        this.#note(`coverage: ranges ${rangeId} and ${next.rangeId} overlap`)
      } else if (isWhole && end < next.start) {
        this.#note(`coverage: gap between ranges ${rangeId} and ${next.rangeId}`)
      }
    }
  }

  #noteRange(descriptor: CheckedReplica['descriptor']): void {
    // After a forced recovery, lost replicas may return with conflicting spans.
    if (descriptor.epoch.confVersion >= VERSIONS_PER_RECOVERY) this.#tiling = undefined
    const known = this.#tiling?.get(descriptor.rangeId)
    const isNewer = known === undefined || (known !== MERGED && descriptor.epoch.version >= known.epoch.version)
    if (isNewer) this.#tiling?.set(descriptor.rangeId, { ...descriptor })
  }

  #checkTiling(): void {
    if (this.#tiling === undefined) return
    const ranges = [...this.#tiling.values()].filter((one) => one !== MERGED)
    this.checkSpans(ranges, true)
  }

  #checkRecovered(replica: CheckedReplica, { durable, unsynced }: Written): void {
    const { log, state } = replica
    const { appliedIndex } = state
    // A snapshot installed just before the crash may have discarded an uncommitted log suffix.
    const isRestored = log.lastIndex === appliedIndex && durable.terms.get(appliedIndex) !== state.appliedTerm
    if (!isRestored) this.#checkRecoveredLog(replica, durable, unsynced)
    this.#checkRecoveredVote(replica, durable, unsynced)
  }

  #checkRecoveredLog(replica: CheckedReplica, durable: Written['durable'], unsynced: Written['unsynced']): void {
    const { log } = replica
    let leastLast = durable.lastIndex
    for (const { entries } of unsynced) if (entries.length > 0) leastLast = Math.min(leastLast, entries[0]!.index - 1)
    if (log.lastIndex < leastLast) this.#fail(`durability: the log lost entries up to ${leastLast}`, replica)
    for (let index = log.compactedIndex + 1; index <= log.lastIndex; index++) {
      const term = log.termAt(index)
      const isWritten = unsynced.some(({ entries }) => entries.some((e) => e.index === index && e.term === term))
      const isDurable = index <= durable.lastIndex && durable.terms.get(index) === term
      if (!isDurable && !isWritten) this.#fail(`durability: entry ${index} has term ${term}`, replica)
    }
  }

  #checkRecoveredVote(replica: CheckedReplica, durable: Written['durable'], unsynced: Written['unsynced']): void {
    const { log } = replica
    const { term, vote } = log.hardState
    const written = [durable, ...unsynced.flatMap(({ hardState }) => hardState ?? [])]
    const isAnyOf = written.some((one) => one.term === term && one.vote === vote)
    // If the right half of a split had a log before it received its state in a snapshot, it adopts
    // the snapshot's term without a vote.
    const isRaised = vote === 0 && written.every((one) => one.term < term)
    if (!isAnyOf && !isRaised)
      this.#fail(`hard state: term ${durable.term}, vote ${durable.vote} became ${term}, ${vote}`, replica)
  }

  #onHardState(replica: CheckedReplica, written: Written, { term, vote }: HardState): void {
    if (term < written.term) this.#fail(`hard state: the term ${written.term} goes back to ${term}`, replica)
    if (term === written.term && written.vote !== 0 && vote !== written.vote) {
      this.#fail(`hard state: the vote in term ${term} changes from ${written.vote} to ${vote}`, replica)
    }
    written.term = term
    written.vote = vote
  }

  #onEntries(replica: CheckedReplica, written: Written, range: RangeHistory, ready: CheckedReady): void {
    const { log, core } = replica
    const [first] = ready.entries
    if (ready.roleChange?.role === 'leader') this.#onElected(replica, range, ready.roleChange.term, first?.index)
    else if (core.role === 'leader' && first !== undefined && first.index <= written.lastIndex) {
      this.#fail(`leader append-only: entry ${first.index} is replaced`, replica)
    }
    let before = first === undefined ? undefined : log.termAt(first.index - 1)
    for (const entry of ready.entries) {
      const key = `${entry.index}:${entry.term}`
      const content = `${before} ${keyFromBytes(entry.bytes)}`
      const known = range.entries.get(key)
      if (known === undefined) range.entries.set(key, content)
      else if (known !== content) this.#fail(`log matching: entry ${key}`, replica)
      before = entry.term
      written.lastIndex = entry.index
    }
  }

  /** `firstOwn` is the first entry that the new leader appended, if any. */
  #onElected(replica: CheckedReplica, range: RangeHistory, term: Term, firstOwn: LogIndex | undefined): void {
    const other = range.leaders.get(term)
    if (other !== undefined && other !== replica.replicaId) {
      this.#fail(`election safety: term ${term} already has leader ${other}`, replica)
    }
    range.leaders.set(term, replica.replicaId)
    const { log } = replica
    // By log matching, it is enough to check the last entry committed in an earlier term. Later
    // terms may already have commits, because a candidate can learn of its victory late.
    let last = range.committedIndex
    while (last > log.compactedIndex && (range.committed.get(last)?.inTerm ?? term) >= term) last--
    const known = range.committed.get(last)
    if (known === undefined || last <= log.compactedIndex) return
    const isOld = firstOwn === undefined || last < firstOwn
    if (!isOld || log.termAt(last) !== known.term) {
      this.#fail(`leader completeness: committed entry ${last} of term ${known.term} is missing`, replica)
    }
  }

  #onCommitted(replica: CheckedReplica, written: Written, range: RangeHistory, entry: Entry): void {
    const { index, term } = entry
    if (index !== written.appliedIndex + 1) {
      this.#fail(`state machine safety: entry ${index} is applied after ${written.appliedIndex}`, replica)
    }
    written.appliedIndex = index
    const bytes = keyFromBytes(entry.bytes)
    const known = range.committed.get(index)
    if (known !== undefined) {
      if (known.term !== term || known.bytes !== bytes) {
        this.#fail(`state machine safety: entry ${index} has term ${term} here and ${known.term} there`, replica)
      }
      return
    }
    range.committed.set(index, { term, bytes, inTerm: replica.core.term })
    range.committedIndex = Math.max(range.committedIndex, index)
    const holds = (replicaId: ReplicaId): boolean => {
      const durable = this.#replicas.get(replicaId)?.durable
      if (durable === undefined) return false
      return index <= durable.baseIndex || (index <= durable.lastIndex && durable.terms.get(index) === term)
    }
    if (!this.#configurationsFor(range, index).some((configuration) => isQuorum(configuration, holds))) {
      this.#fail(`durability: entry ${index} is applied but not durable on a quorum`, replica)
    }
  }

  /**
   * An entry commits under the last configuration that precedes it, or under the one before that if
   * the leader had not applied the change yet.
   */
  #configurationsFor({ configurations }: RangeHistory, index: LogIndex): Configuration[] {
    let at = configurations.length - 1
    while (at > 0 && configurations[at]!.afterIndex >= index) at--
    return configurations.slice(Math.max(0, at - 1), at + 1).map(({ configuration }) => configuration)
  }

  #range({ descriptor }: Pick<CheckedReplica, 'descriptor'>): RangeHistory {
    return this.#ranges.getOrInsertComputed(historyOf(descriptor), emptyHistory)
  }

  #fail(what: string, { replicaId, descriptor, core }: CheckedReplica): void {
    const { role, term, commitIndex } = core
    this.#note(
      `${what} (range ${descriptor.rangeId}, replica ${replicaId}: ${role}, term ${term}, commit ${commitIndex})`,
    )
  }

  #note(violation: string): void {
    if (this.violations.length < VIOLATIONS_MAX) this.violations.push(violation)
  }
}

function emptyHistory(): RangeHistory {
  return { leaders: new Map(), entries: new Map(), committed: new Map(), committedIndex: 0, configurations: [] }
}

/** A forced recovery starts a new history. It raises `confVersion` past all earlier values. */
function historyOf({ rangeId, epoch }: CheckedReplica['descriptor']): string {
  return `${rangeId}.${Math.floor(epoch.confVersion / VERSIONS_PER_RECOVERY)}`
}

function textOf(descriptor: Descriptor): string {
  return `range ${descriptor.rangeId} ${Buffer.from(encodeDescriptor(descriptor, PROTOCOL_NEWEST)).toString('hex')}`
}
