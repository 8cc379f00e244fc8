import { type LogIndex, type Random, type ReplicaId, SeededRandom } from '@cordillera/base'
import type { ChangeRefusal } from '../changes.js'
import { type ChangeStep, type Configuration, peersOf } from '../configuration.js'
import { ENTRY_HEADER_BYTES } from '../entry.js'
import type { Message } from '../message.js'
import type { ProposeResult } from '../raft-group.js'
import type { Ready } from '../ready.js'
import { Invariants } from './invariants.js'
import { MemoryLog } from './memory-log.js'
import { type Limits, VirtualReplica, type VirtualSnapshot } from './virtual-replica.js'

/** A group of replicas and the messages between them. Every step checks the {@link Invariants}. */
export class VirtualCluster {
  readonly replicas: VirtualReplica[]
  readonly invariants = new Invariants()
  /** In-flight messages, oldest first. */
  network: Message[] = []
  snapshots: VirtualSnapshot[] = []
  /** Links, written `from>to`, that drop newly sent messages. */
  readonly cutLinks = new Set<string>()
  /** Replicas that neither run nor receive messages. */
  readonly paused = new Set<ReplicaId>()
  /** The cluster's commit index at the time when each pending read was requested. */
  readonly #readFloors = new Map<string, LogIndex>()
  confirmedReadCount = 0
  /** How many appends each replica has refused. */
  readonly refusals = new Map<ReplicaId, number>()
  /** How often any log overwrote conflicting entries. */
  replacementCount = 0

  constructor(options: {
    readonly limits?: Partial<Limits>
    readonly configuration: Configuration
    readonly random?: Random
    readonly logs?: ReadonlyMap<ReplicaId, MemoryLog>
    /** Replicas outside the initial configuration. */
    readonly empty?: readonly ReplicaId[]
  }) {
    const { configuration, random = new SeededRandom(1), logs, empty = [] } = options
    const ids = [...peersOf(configuration, 0), ...empty]
    this.replicas = ids.map(
      (id) => new VirtualReplica(id, configuration, logs?.get(id) ?? new MemoryLog(), random, options.limits),
    )
  }

  get running(): VirtualReplica[] {
    return this.replicas.filter((replica) => this.isRunning(replica))
  }

  isRunning({ isUp, isEmpty, id }: VirtualReplica): boolean {
    return isUp && !isEmpty && !this.paused.has(id)
  }

  replica(id: ReplicaId): VirtualReplica {
    const found = this.replicas.find((replica) => replica.id === id)
    if (found === undefined) throw new Error(`no replica ${id}`)
    return found
  }

  /** Runs an action on a live replica, then checks any new commits. */
  step(replica: VirtualReplica, run: (replica: VirtualReplica) => void): void {
    if (!replica.isUp || replica.isEmpty) return
    const { role, commitIndex, term } = replica.group
    run(replica)
    const { group } = replica
    const hasLed = role === 'leader' && group.role === 'leader' && term === group.term
    if (hasLed && group.commitIndex > commitIndex) this.invariants.onLeaderCommit(replica)
    this.invariants.onCommit(replica, this.replicas)
  }

  take(replica: VirtualReplica): Ready {
    const lastIndexBefore = replica.log.lastIndex
    const ready = replica.take()
    if (ready.entries.length > 0 && ready.entries[0]!.index <= lastIndexBefore) this.replacementCount++
    this.invariants.onCommit(replica, this.replicas)
    this.invariants.onReady(replica, ready, lastIndexBefore)
    for (const message of ready.messages) this.#send(replica, message)
    for (const to of ready.snapshots) {
      if (this.cutLinks.has(`${replica.id}>${to}`)) replica.group.onSnapshotEnded(to)
      else this.snapshots.push(replica.snapshotFor(to))
    }
    for (const { readId, index } of ready.reads) {
      const key = this.#readKey(replica, readId)
      const floor = this.#readFloors.get(key)
      if (floor === undefined) throw new Error('an unknown read was confirmed')
      if (index < floor) throw new Error(`stale read (index ${index}, known ${floor})`)
      this.#readFloors.delete(key)
      this.confirmedReadCount++
    }
    for (const readId of ready.readsDropped) {
      if (!this.#readFloors.delete(this.#readKey(replica, readId))) throw new Error('a read was dropped twice')
    }
    return ready
  }

  sync(replica: VirtualReplica): void {
    let released: readonly Message[] = []
    this.step(replica, () => {
      released = replica.syncNext()
    })
    for (const message of released) this.#send(replica, message)
  }

  /** Delivers the message at `position`. It is lost if the receiver is down. */
  deliver(position: number): Message {
    const [message] = this.network.splice(position, 1)
    const receiver = this.replica(message!.to)
    if (receiver.isEmpty) this.#answerEmpty(receiver, message!)
    this.step(receiver, () => receiver.group.step(message!))
    return message!
  }

  /** The host of an empty replica answers a leader by requesting a snapshot. */
  #answerEmpty({ id, isUp }: VirtualReplica, { kind, from: to, term }: Message): void {
    if (!isUp || (kind !== 'append-request' && kind !== 'heartbeat')) return
    if (!this.cutLinks.has(`${id}>${to}`))
      this.network.push({ kind: 'snapshot-request', from: id, to, term, lastIndex: 0 })
  }

  /** Delivers the snapshot at `position`. Returns whether the receiver accepted it. */
  deliverSnapshot(position: number): boolean {
    const snapshot = this.#takeSnapshot(position)
    const receiver = this.replica(snapshot.to)
    let isWanted = false
    if (receiver.isEmpty && receiver.isUp) isWanted = receiver.beginRestore(snapshot)
    else {
      this.step(receiver, () => {
        isWanted = receiver.beginRestore(snapshot)
      })
    }
    this.#endSnapshot(snapshot)
    return isWanted
  }

  loseSnapshot(position: number): void {
    this.#endSnapshot(this.#takeSnapshot(position))
  }

  #takeSnapshot(position: number): VirtualSnapshot {
    return this.snapshots.splice(position, 1)[0]!
  }

  #endSnapshot({ from, to, senderTerm }: VirtualSnapshot): void {
    const sender = this.replica(from)
    this.step(sender, ({ group }) => {
      if (group.term === senderTerm) group.onSnapshotEnded(to)
    })
  }

  propose(replica: VirtualReplica, payload: string): ProposeResult {
    return replica.group.propose(entryBytes(payload))
  }

  proposeChange(replica: VirtualReplica, steps: readonly ChangeStep[]): ProposeResult<ChangeRefusal> {
    return replica.group.proposeChange(steps, entryBytes(JSON.stringify(steps)))
  }

  /** Returns the read's id, or the reason why it was refused. */
  read(replica: VirtualReplica): number | string {
    const result = replica.group.requestRead()
    if (result.kind === 'refused') return result.reason
    this.#readFloors.set(this.#readKey(replica, result.readId), this.invariants.committedIndex)
    return result.readId
  }

  crash(replica: VirtualReplica): void {
    this.paused.delete(replica.id)
    replica.crash()
    for (const key of this.#readFloors.keys()) if (key.startsWith(`${replica.id}:`)) this.#readFloors.delete(key)
  }

  /** Runs the given replicas and delivers their messages in order until they are idle. */
  settle(
    onReady: (replica: VirtualReplica, ready: Ready) => void = () => {},
    ids: readonly ReplicaId[] = this.replicas.map(({ id }) => id),
  ): void {
    for (let round = 0; round < 10_000; round++) {
      let isQuiet = true
      for (const replica of this.running) {
        if (ids.includes(replica.id) && this.#work(replica, onReady)) isQuiet = false
      }
      for (const snapshot of this.snapshots.filter(({ to }) => ids.includes(to))) {
        isQuiet = false
        this.deliverSnapshot(this.snapshots.indexOf(snapshot))
      }
      for (const message of this.network.filter(({ to }) => ids.includes(to))) {
        isQuiet = false
        this.deliver(this.network.indexOf(message))
      }
      if (isQuiet) return
    }
    throw new Error('the cluster does not settle')
  }

  /** Returns whether there was anything to do. */
  #work(replica: VirtualReplica, onReady: (replica: VirtualReplica, ready: Ready) => void): boolean {
    const isWaiting = replica.unsyncedCount > 0 || replica.loading !== undefined || replica.isRestoring
    const hasWork = replica.group.hasReady() || isWaiting
    if (replica.group.hasReady()) onReady(replica, this.take(replica))
    while (replica.unsyncedCount > 0) this.sync(replica)
    if (replica.loading !== undefined) this.step(replica, () => replica.finishLoad())
    if (replica.mayInstall) this.step(replica, () => replica.finishRestore())
    return hasWork
  }

  #send(from: VirtualReplica, message: Message): void {
    this.invariants.onSend(from, message)
    if (message.kind === 'append-reply' && !message.accepted) {
      this.refusals.set(from.id, (this.refusals.get(from.id) ?? 0) + 1)
    }
    if (!this.cutLinks.has(`${message.from}>${message.to}`)) this.network.push(message)
  }

  #readKey(replica: VirtualReplica, readId: number): string {
    return `${replica.id}:${readId}`
  }
}

function entryBytes(payload: string): Buffer {
  const bytes = Buffer.alloc(ENTRY_HEADER_BYTES + payload.length)
  bytes.write(payload, ENTRY_HEADER_BYTES, 'latin1')
  return bytes
}
