import { type LogIndex, type Random, type ReplicaId, SeededRandom } from '@cordillera/base'
import type { ConfChangeRefusal } from '../conf-change.js'
import { type ConfChangeStep, type Configuration, peersOf } from '../configuration.js'
import type { Message } from '../message.js'
import type { ProposeResult } from '../raft-group.js'
import type { Ready } from '../ready.js'
import { CrashableLog } from './crashable-log.js'
import { Invariants } from './invariants.js'
import { type Limits, VirtualReplica, type VirtualSnapshot } from './virtual-replica.js'

interface VirtualRead {
  readonly replica: VirtualReplica
  readonly term: number
  readonly index: LogIndex
  /** The cluster's commit index when the read began. */
  readonly floor: LogIndex
  readonly agreeing: ReplicaId[]
  isConfirmed: boolean
}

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
  readonly #reads = new Set<VirtualRead>()
  confirmedReadCount = 0
  /** How many appends each replica has refused. */
  readonly refusals = new Map<ReplicaId, number>()
  /** How often any log overwrote conflicting entries. */
  replacementCount = 0

  constructor(options: {
    readonly limits?: Partial<Limits>
    readonly configuration: Configuration
    readonly random?: Random
    readonly logs?: ReadonlyMap<ReplicaId, CrashableLog>
    /** Replicas outside the initial configuration. */
    readonly empty?: readonly ReplicaId[]
  }) {
    const { configuration, random = new SeededRandom(1), logs, empty = [] } = options
    const ids = [...peersOf(configuration, 0), ...empty]
    this.replicas = ids.map(
      (id) => new VirtualReplica(id, configuration, logs?.get(id) ?? new CrashableLog(), random, options.limits),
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
    return replica.group.propose(Buffer.from(payload))
  }

  proposeChange(replica: VirtualReplica, steps: readonly ConfChangeStep[]): ProposeResult<ConfChangeRefusal> {
    return replica.group.proposeChange(steps, Buffer.from(JSON.stringify(steps)))
  }

  /** Begins a read, unless the replica has no read index. */
  read(replica: VirtualReplica): VirtualRead | undefined {
    const { readIndex: index, term } = replica.group
    if (index === undefined) return undefined
    const read = { replica, term, index, floor: this.invariants.committedIndex, agreeing: [], isConfirmed: false }
    this.#reads.add(read)
    return read
  }

  /** Tells the term of `peer` to every pending read that can reach it. */
  answerReads(peer: VirtualReplica): void {
    for (const read of this.#reads) {
      const { replica, term, index, floor, agreeing } = read
      if (this.cutLinks.has(`${replica.id}>${peer.id}`) || this.cutLinks.has(`${peer.id}>${replica.id}`)) continue
      if (peer.group.term === term && !agreeing.includes(peer.id)) agreeing.push(peer.id)
      read.isConfirmed = replica.group.isConfirmedByAll(agreeing, term)
      if (read.isConfirmed || replica.group.term > term) this.#reads.delete(read)
      if (!read.isConfirmed) continue
      if (index < floor) throw new Error(`stale read (index ${index}, known ${floor})`)
      this.confirmedReadCount++
    }
  }

  crash(replica: VirtualReplica): void {
    this.paused.delete(replica.id)
    replica.crash()
    for (const read of this.#reads) if (read.replica === replica) this.#reads.delete(read)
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
}
