import type { LogIndex, ReplicaId, Term } from '@cordillera/base'
import { type Entry, entryPayload, isConfChange } from '../entry.js'
import type { Message } from '../message.js'
import { isQuorum } from '../quorum.js'
import type { Ready } from '../ready.js'
import type { VirtualReplica } from './virtual-replica.js'

/**
 * Checks the safety properties of the paper's figure 3, and the durability rules. It remembers the
 * whole history, so it also finds conflicts between replicas that never exchanged a message.
 */
export class Invariants {
  readonly #leaders = new Map<Term, ReplicaId>()
  /** Maps `index:term` to the previous entry's term and this entry's payload. */
  readonly #entries = new Map<string, string>()
  /** The log of each term's leader, as a map from index to term. */
  readonly #leaderLogs = new Map<Term, Map<LogIndex, Term>>()
  /** All entries that any replica has known to be committed. */
  readonly #committed: Committed[] = []

  get committedIndex(): LogIndex {
    return this.#committed.length
  }

  get leaderCount(): number {
    return this.#leaders.size
  }

  /** Call after the replica has written and applied `ready`. */
  onReady(replica: VirtualReplica, ready: Ready, lastIndexBefore: LogIndex): void {
    const { group, log } = replica
    for (const entry of ready.entries) this.#logMatching(log.termAt(entry.index - 1)!, entry)
    if (ready.roleChange?.role === 'leader') this.#onElected(replica, ready.roleChange.term)
    else if (group.role === 'leader' && ready.entries.length > 0) {
      if (ready.entries[0]!.index <= lastIndexBefore) fail('leader append-only', replica)
    }
    for (const { index, term } of ready.entries) {
      // Do not check the role here: applying this `Ready` may have made the leader resign.
      if (this.#leaders.get(term) === replica.id) this.#leaderLogs.get(term)!.set(index, term)
    }
    if (ready.entries.length > 0) this.#changesAreStored(replica)
    for (const entry of ready.committed) {
      if (log.durable.termAt(entry.index) !== entry.term) fail('an entry is durable here before it is applied', replica)
      const known = this.#committed[entry.index - 1]
      if (known?.term !== entry.term || known.payload !== payloadOf(entry)) fail('state machine safety', replica)
    }
  }

  /** Call when a leader advances its commit index (paper, figure 8). */
  onLeaderCommit(replica: VirtualReplica): void {
    const { group, log } = replica
    if (log.termAt(group.commitIndex) !== group.term)
      fail('a leader commits only entries of its term by counting', replica)
  }

  /** Call after every step. Records new commits and checks that they are durable on a quorum. */
  onCommit(replica: VirtualReplica, replicas: readonly VirtualReplica[]): void {
    const { log, group } = replica
    for (let index = this.#committed.length + 1; index <= group.commitIndex; index++) {
      const entry = log.entryAt(index)
      // The host does not have the entry yet. It is checked with the next `Ready`.
      if (entry === undefined) return
      // An installed snapshot counts as a durable copy.
      const isDurable = (id: ReplicaId) => {
        const holder = replicas.find((r) => r.id === id)!
        return holder.log.durable.termAt(index) === entry.term || holder.restoredIndex >= index
      }
      if (!isQuorum(group.configuration, isDurable)) fail(`entry ${index} is durable on a quorum`, replica)
      this.#committed.push({ term: entry.term, payload: payloadOf(entry), knownIn: group.term })
    }
  }

  /** Checks that a message promises nothing that a crash could undo. */
  onSend(replica: VirtualReplica, message: Message): void {
    const { hardState } = replica.log.durable
    if (message.kind === 'append-reply' && message.accepted) {
      if (hardState.term < message.term) fail('a term is durable before any acknowledgement in that term', replica)
      if (hardState.term > message.term) return
      // Entries that the leader compacted before its election are in the committed history.
      const expected =
        this.#leaderLogs.get(message.term)?.get(message.index) ?? this.#committed[message.index - 1]?.term
      if (message.index > 0 && replica.log.durable.termAt(message.index) !== expected) {
        fail(`entry ${message.index} of term ${message.term} is durable before it is acknowledged`, replica)
      }
    }
    if (message.kind === 'vote-reply' && message.granted && !message.pre) {
      const isDurable = hardState.term === message.term && hardState.vote === message.to
      if (!isDurable && hardState.term <= message.term) fail('a vote is durable before it is given', replica)
    }
    if (message.kind === 'vote-request' && !message.pre && hardState.term < message.term) {
      fail('a candidacy is durable before votes are asked for', replica)
    }
  }

  #onElected(replica: VirtualReplica, term: Term): void {
    const other = this.#leaders.get(term)
    if (other !== undefined) fail(`election safety in term ${term} (${other} leads)`, replica)
    this.#leaders.set(term, replica.id)
    const leaderLog = new Map<LogIndex, Term>()
    for (let index = replica.log.compactedIndex; index <= replica.log.lastIndex; index++) {
      leaderLog.set(index, replica.log.termAt(index)!)
    }
    this.#leaderLogs.set(term, leaderLog)
    this.#committed.forEach((entry, at) => {
      // The election may be reported late, after later leaders have committed more entries.
      if (entry.knownIn >= term || at + 1 <= replica.log.compactedIndex) return
      if (leaderLog.get(at + 1) !== entry.term) fail('leader completeness', replica)
    })
  }

  /**
   * Step 1 of the proof in `conf-change.ts`: a restart leaves at most the last change undecided.
   */
  #changesAreStored(replica: VirtualReplica): void {
    const { log, flushedIndex } = replica
    let undecided = 0
    for (let index = Math.max(log.hardState.commitIndex, flushedIndex) + 1; index <= log.lastIndex; index++) {
      if (isConfChange(log.entryAt(index)!.type)) undecided++
    }
    if (undecided > 1) fail('the stored commit index covers every change but the last', replica)
  }

  #logMatching(prevTerm: Term, entry: Entry): void {
    const key = `${entry.index}:${entry.term}`
    const value = `${prevTerm} ${payloadOf(entry)}`
    const known = this.#entries.get(key)
    if (known !== undefined && known !== value) throw new Error(`violated: log matching at ${key}`)
    this.#entries.set(key, value)
  }
}

interface Committed {
  readonly term: Term
  readonly payload: string
  /** The term of the first replica to see the commit. An upper bound on the committing term. */
  readonly knownIn: Term
}

export function payloadOf(entry: Entry): string {
  return entryPayload(entry).toString('latin1')
}

function fail(property: string, replica: VirtualReplica): never {
  const { id, group } = replica
  throw new Error(
    `violated: ${property} (replica ${id}, ${group.role}, term ${group.term}, commit ${group.commitIndex})`,
  )
}
