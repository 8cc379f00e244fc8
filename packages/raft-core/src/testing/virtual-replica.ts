import { assert, type LogIndex, type Random, type ReplicaId, type Term } from '@cordillera/base'
import { type ConfChangeStep, type Configuration, changeConfiguration, leaveJoint } from '../configuration.js'
import { type Entry, EntryType, entryPayload } from '../entry.js'
import type { Message } from '../message.js'
import { defaultRaftLimits, type RaftOptions } from '../options.js'
import { RaftGroup } from '../raft-group.js'
import type { Ready } from '../ready.js'
import type { CrashableLog } from './crashable-log.js'

export type Limits = { -readonly [Name in keyof typeof defaultRaftLimits]: number }

/** A snapshot is modelled as the list of applied entries. */
export interface VirtualSnapshot {
  readonly from: ReplicaId
  readonly to: ReplicaId
  readonly senderTerm: Term
  readonly applied: readonly Entry[]
  readonly configuration: Configuration
}

/**
 * Hosts one replica. Syncs and loads complete only when the test says so. A replica outside the
 * initial configuration is empty and has no group until it receives a snapshot.
 */
export class VirtualReplica {
  readonly id: ReplicaId
  readonly log: CrashableLog
  readonly #first: Configuration
  readonly #options: Omit<RaftOptions, 'hardState' | 'appliedIndex' | 'configuration'>
  #group: RaftGroup | undefined
  isUp = true
  applied: Entry[] = []
  /** The applied index that survives a crash. */
  flushedIndex: LogIndex = 0
  /** The index of the last installed snapshot. */
  restoredIndex: LogIndex = 0
  #restoring: VirtualSnapshot | undefined
  #unsynced: Ready[] = []
  #loading: Ready['load']

  constructor(
    id: ReplicaId,
    configuration: Configuration,
    log: CrashableLog,
    random: Random,
    limits: Partial<Limits> = {},
  ) {
    this.id = id
    this.log = log
    this.#first = configuration
    this.#options = { replicaId: id, log, random, ...defaultRaftLimits, ...limits }
    const { voters, outgoing, learners } = configuration
    if ([...voters, ...outgoing, ...learners].includes(id)) this.#group = this.#start()
  }

  get group(): RaftGroup {
    assert(this.#group !== undefined, 'the replica must not be empty')
    return this.#group
  }

  get isEmpty(): boolean {
    return this.#group === undefined
  }

  get isRestoring(): boolean {
    return this.#restoring !== undefined
  }

  get unsyncedCount(): number {
    return this.#unsynced.length
  }

  get loading(): Ready['load'] {
    return this.#loading
  }

  tick(): void {
    if (!this.group.quiescent) this.group.tick()
  }

  /** Takes a `Ready`, then writes and applies its entries. The caller sends the messages. */
  take(): Ready {
    const { group } = this
    const ready = group.takeReady()
    assert(ready.mustSync === ready.syncToken > 0, 'syncToken must agree with mustSync')
    assert(ready.mustSync || (ready.entries.length === 0 && ready.hardState === undefined), 'writes require mustSync')
    assert(ready.mustSync || ready.messagesAfterSync.length === 0, 'messagesAfterSync require mustSync')
    assert(!this.isRestoring || ready.committed.length === 0, 'no entries may be applied during a restore')
    if (ready.mustSync) {
      this.log.write(ready.entries, ready.hardState)
      this.#unsynced.push(ready)
    }
    for (const entry of ready.committed) {
      assert(entry.index === this.applied.length + 1, 'committed entries are contiguous')
      this.applied.push(entry)
      const next = configurationAfter(group.configuration, entry)
      if (next !== group.configuration) group.onConfiguration(next)
    }
    if (ready.committed.length > 0) group.onApplied(this.applied.length)
    if (ready.load !== undefined) {
      assert(this.#loading === undefined, 'one load at a time')
      this.#loading = ready.load
    }
    return ready
  }

  /** Makes the oldest write durable and returns the messages that waited for it. */
  syncNext(): readonly Message[] {
    const ready = this.#unsynced.shift()
    assert(ready !== undefined, 'a write must be pending')
    this.log.syncNext()
    this.group.onSynced(ready.syncToken)
    return ready.messagesAfterSync
  }

  finishLoad(): void {
    assert(this.#loading !== undefined, 'a load must be pending')
    this.log.load(this.#loading.from, this.#loading.to)
    this.#loading = undefined
    this.group.onLoaded()
  }

  snapshotFor(to: ReplicaId, index = this.applied.length): VirtualSnapshot {
    const applied = this.applied.slice(0, index)
    return { from: this.id, to, senderTerm: this.group.term, applied, configuration: this.#configurationAt(index) }
  }

  /** Returns false if the group does not want the snapshot. */
  beginRestore(snapshot: VirtualSnapshot): boolean {
    const { index, term } = snapshot.applied.at(-1)!
    if (this.#group === undefined) {
      this.log.write([], { term: snapshot.senderTerm, vote: 0, commitIndex: 0 })
      this.log.syncNext()
    } else if (!this.#group.tryBeginRestore(index, term)) return false
    this.#restoring = snapshot
    if (this.#group === undefined) this.finishRestore()
    return true
  }

  /** Installation may begin once the snapshot's term is durable. */
  get mayInstall(): boolean {
    return this.isRestoring && this.log.durable.hardState.term >= this.#restoring!.applied.at(-1)!.term
  }

  finishRestore(): void {
    assert(this.mayInstall, 'the term of the snapshot must be durable')
    const { applied, configuration } = this.#install()
    const last = applied.at(-1)!
    if (this.#group === undefined) {
      this.log.restart(last.index, last.term)
      this.#group = this.#start()
    } else if (this.#group.finishRestore({ index: last.index, term: last.term, configuration })) {
      this.log.restart(last.index, last.term)
    }
  }

  crash(): void {
    this.isUp = false
    this.#unsynced = []
    this.#loading = undefined
    this.log.crash()
    if (!this.mayInstall) {
      this.#restoring = undefined
      return
    }
    // An installation that has begun is completed by crash recovery.
    const last = this.#install().applied.at(-1)!
    if (this.log.termAt(last.index) !== last.term) this.log.restart(last.index, last.term)
  }

  restart(): void {
    this.applied.length = this.flushedIndex
    this.isUp = true
    if (this.#group !== undefined) this.#group = this.#start()
  }

  #configurationAt(index: LogIndex): Configuration {
    return this.applied.slice(0, index).reduce(configurationAfter, this.#first)
  }

  #install(): VirtualSnapshot {
    const snapshot = this.#restoring
    assert(snapshot !== undefined, 'a restore must be in progress')
    this.#restoring = undefined
    this.applied = [...snapshot.applied]
    this.flushedIndex = this.restoredIndex = this.applied.length
    return snapshot
  }

  #start(): RaftGroup {
    const configuration = this.#configurationAt(this.flushedIndex)
    const { term, vote, commitIndex } = this.log.hardState
    const hardState = { term, vote, commitIndex: Math.max(commitIndex, this.flushedIndex) }
    return new RaftGroup({ ...this.#options, configuration, hardState, appliedIndex: this.flushedIndex })
  }
}

/** In these tests, the payload of a change is its steps as JSON. */
function configurationAfter(configuration: Configuration, entry: Entry): Configuration {
  if (entry.type === EntryType.leave) return leaveJoint(configuration)
  if (entry.type !== EntryType.change) return configuration
  const steps = JSON.parse(entryPayload(entry).toString('latin1')) as ConfChangeStep[]
  const next = changeConfiguration(configuration, steps)
  assert(typeof next !== 'string', 'a committed change must be valid')
  return next
}
