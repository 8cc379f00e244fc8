import {
  everyTick,
  type Incarnation,
  type NodeId,
  type RangeId,
  type ReplicaId,
  type Timer,
  type Version,
} from '@cordillera/base'
import type { Message, Ready } from '@cordillera/raft-core'
import { checkWriteBlock, type Descriptor, type Intent, type RangeRecovery, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { DecidedReply, RangeReply, RangeRequest, SnapshotMessage } from '@cordillera/rpc'
import type { ReplicaState } from '@cordillera/storage'
import type { TimestampIssuer, TimestampWaiter } from '@cordillera/timestamps'
import { AbsorbedRanges } from './absorbed-ranges.js'
import { Campaigns, turnToCampaign } from './campaigns.js'
import { destroyReplica } from './destroy-replica.js'
import { LeadershipMover } from './leadership-mover.js'
import { beginSplitLog, forgetOrphans, isOutdated, isRightHalf, openRaftGroup } from './open-raft-group.js'
import { EarlyVotes } from './pending-vote-requests.js'
import { PiggybackedTimestamps } from './piggybacked-timestamps.js'
import type { ReplyTo } from './proposals.js'
import { Quarantine, type SilencedReplica } from './quarantine.js'
import { AwakeGroups } from './quiescence.js'
import { AgedTimestamps } from './reads/aged-timestamps.js'
import { ReadyLoop } from './ready-loop.js'
import { Replica } from './replica.js'
import type { ReplicaHost } from './replica-host.js'
import { newReplicasCounts, type ReplicasOptions } from './replicas-options.js'
import { SnapshotReceiver } from './snapshots/snapshot-receiver.js'
import { SnapshotSender } from './snapshots/snapshot-sender.js'
import { mayCreate, type SnapshotsHost } from './snapshots/snapshots-host.js'
import { TokenBucket } from './snapshots/token-bucket.js'
import { LogRetention } from './store/log-retention.js'
import { type StoreWatch, watchStores } from './store/store-watch.js'
import { type ChooseFirstWrite, succeed } from './succession.js'

/** Long enough for one transfer to time out and a second one to succeed. */
const DRAIN_STUCK_MS = 1_500
/** Other nodes keep sending requests here until they learn of the new leaders. */
const DRAIN_QUIET_MS = 200
const DRAIN_POLL_MS = 20

/**
 * All replicas of a store: one ready loop, one tick, one log batch and one state database for thousands of groups.
 *
 * They are processed in turns (`ReadyLoop`). One flush of the shared log serves a turn; votes and
 * acknowledgements are sent after it, in order. A failed flush, or any broken invariant, stops the
 * store: nothing is processed afterwards and `onFatal` is called once.
 */
export class Replicas implements ReplicaHost {
  readonly counts = newReplicasCounts()
  readonly #options: ReplicasOptions
  readonly #byRange = new Map<RangeId, Replica>()
  readonly #awake: AwakeGroups
  /** For groups that have no leader because the cluster starts. */
  readonly campaigns: Campaigns
  /** How much of the logs is kept, and what nodes tell each other for it. */
  readonly retention: LogRetention
  /** For snapshots to all nodes together. Has a default until the cluster's setting is known. */
  readonly snapshotRate = new TokenBucket(32 << 20)
  readonly #host: SnapshotsHost
  readonly #sender: SnapshotSender
  readonly #receiver: SnapshotReceiver
  readonly #early = new EarlyVotes()
  readonly absorbed: AbsorbedRanges
  readonly #loop: ReadyLoop
  readonly piggybacked: PiggybackedTimestamps
  readonly aged: AgedTimestamps
  /** How fit this store and the others are. */
  readonly stores: StoreWatch
  readonly leaderships: LeadershipMover
  #ticks: Timer | undefined
  #phase: 'running' | 'draining' | 'closed' = 'running'
  #lastRequestAt = Number.NEGATIVE_INFINITY
  readonly quarantine: Quarantine
  /** Writes that wait for room in the memtable. */
  readonly #held: TimestampWaiter[] = []

  /**
   * Opens every replica of the state database; call once, before any message is delivered. Each has
   * a group in the log from the moment it was created. If the log is missing or damaged, or has
   * dropped entries that the state lacks, the replica goes into quarantine. Throws LOG_DAMAGED or
   * STATE_DAMAGED if it has no peers.
   */
  constructor(options: ReplicasOptions) {
    this.#options = options
    const { clock, log } = options
    this.aged = new AgedTimestamps(clock)
    this.absorbed = new AbsorbedRanges((rangeId) => this.#byRange.get(rangeId))
    this.#loop = new ReadyLoop({
      ...{ clock, log, counts: this.counts },
      onReplicaFailed: (replica, error) => this.quarantine.onFailed(replica, error),
      onFatal: (error) => this.onFatal(error),
    })
    this.piggybacked = new PiggybackedTimestamps(options.oracle, () => this.#byRange.get(SYSTEM_RANGE_ID))
    this.campaigns = new Campaigns(options.limits.electionTimeoutTicks, (replica) => this.campaign(replica))
    this.#awake = new AwakeGroups({
      ...{ nodeId: options.nodeId, links: options.links },
      idleTicksBeforeRest: options.limits.idleTicksBeforeRest,
      isRunning: () => this.#phase === 'running',
      isBehind: () => this.#loop.isBehind || this.campaigns.isBusy,
      markDirty: (replica) => this.markDirty(replica),
    })
    this.#host = this.#snapshotsHost()
    this.#sender = new SnapshotSender(this.#host)
    this.#receiver = new SnapshotReceiver(this.#host)
    this.stores = watchStores(options, {
      onShort: (groups) => this.retention.onLogBytesMax(groups),
      onDead: (error) => this.onFatal(error),
    })
    this.leaderships = new LeadershipMover(options, this.stores)
    this.quarantine = new Quarantine({
      ...{ nodeId: options.nodeId, clock, logger: options.logger, log, state: options.state, mover: this.leaderships },
      replica: (rangeId) => this.#byRange.get(rangeId),
      leave: (replica) => this.#leave(replica),
      onFatal: (error) => this.onFatal(error),
    })
    const pinnedIndex = (replica: Replica) => this.#sender.pinnedIndex(replica)
    this.retention = new LogRetention(
      { ...options, stores: this.stores, pinnedIndex, onFatal: (error) => this.onFatal(error) },
      this.#byRange,
    )
    forgetOrphans(options.log, options.state)
    for (const state of options.state.replicas.values()) this.#openReplica(state)
    this.campaigns.onOpened(this.#byRange.values())
    this.#ticks = everyTick(clock, options.limits.tickMs, () => this.#tick())
  }

  /** Replicas here that must not take part, by range. */
  get silenced(): ReadonlyMap<RangeId, SilencedReplica> {
    return this.quarantine.byRange
  }

  // --- what the router and the node ask ---

  replica(rangeId: RangeId): Replica | undefined {
    return this.#byRange.get(rangeId)
  }

  replicas(): Iterable<Replica> {
    return this.#byRange.values()
  }

  /** Those that do not rest: among them all that are being merged, and leaders of ranges with unfinished transactions. */
  awake(): Iterable<Replica> {
    return this.#awake.all()
  }

  get size(): number {
    return this.#byRange.size
  }

  *descriptors(): Iterable<Descriptor> {
    for (const replica of this.#byRange.values()) yield replica.descriptor
    for (const { state } of this.silenced.values()) yield state.descriptor
  }

  /**
   * Executes a request of another process, as {@link execute}. Throws `CORRUPT`, taking nothing, when a write's block is
   * malformed: what is in the log must be applicable everywhere.
   */
  executeForeign(request: RangeRequest, reply: ReplyTo): void {
    if (request.kind === 'write') checkWriteBlock(request.block)
    this.execute(request, reply)
  }

  /** Executes a request at the replica here; `reply` is called exactly once, possibly at once. */
  execute(request: RangeRequest, reply: ReplyTo): void {
    if (this.#phase === 'draining') this.#lastRequestAt = this.#options.clock.now()
    const replica = this.#byRange.get(request.rangeId)
    if (this.#phase === 'closed') reply({ kind: 'refused', reason: 'closing', leader: 0, descriptors: [] })
    else if (replica === undefined)
      reply(this.quarantine.refusal(request.rangeId) ?? this.absorbed.refusal(request.rangeId))
    else if (!this.stores.hasRoomFor(replica, request)) reply(this.stores.fullReply)
    else {
      try {
        replica.execute(request, reply)
      } catch (error) {
        this.quarantine.onFailed(replica, error)
      }
    }
  }

  /** Whether the replica here led its range after this was called, and has applied what was committed then (thesis 6.4). */
  confirm(rangeId: RangeId): Promise<boolean> {
    return new Promise((resolve) => {
      this.execute({ kind: 'index', rangeId, at: 0 }, (reply) => resolve(reply.kind === 'indexed'))
    })
  }

  /** Begins an election now, for a group that has no leader yet. */
  campaign(replica: Replica): void {
    replica.core.campaign()
    this.markDirty(replica)
  }

  // --- what arrives from other nodes ---

  onRaft(from: NodeId, rangeId: RangeId, message: Message): void {
    if (this.#phase === 'closed') return
    this.counts.raftMessagesReceived++
    const replica = this.#byRange.get(rangeId)
    if (replica === undefined || replica.replicaId !== message.to) {
      this.#onStranger(from, rangeId, message)
      return
    }
    // Who gives its leaderships away takes none: two nodes that drain would hand them back and forth.
    if (message.kind === 'timeout-now' && this.#phase === 'draining') return
    if (!this.stores.takes(replica, message)) return
    // The leader sends the entries again. Heartbeats and votes are still handled.
    if (this.isHoldingWrites && message.kind === 'append-request' && message.entries.length > 0) return
    try {
      replica.step(message, from)
    } catch (error) {
      this.quarantine.onFailed(replica, error)
    }
  }

  onSnapshot(from: NodeId, message: SnapshotMessage): void {
    if (this.#phase === 'closed') return
    if (message.kind === 'snapshot-credit' || message.kind === 'snapshot-ended') this.#sender.onMessage(from, message)
    else this.#receiver.onMessage(from, message)
  }

  onLinkUp(node: NodeId, _incarnation: Incarnation): void {
    this.retention.onLinkUp(node)
    this.leaderships.drainingNodes.delete(node)
    this.#awake.wake(this.#byRange.values(), node)
  }

  onLinkDown(node: NodeId): void {
    for (const replica of this.#byRange.values()) {
      if (replica.core.role !== 'leader') continue
      for (const { nodeId, replicaId } of replica.descriptor.replicas) {
        if (nodeId === node) replica.core.onPeerUnreachable(replicaId)
      }
    }
    this.#sender.onLinkDown(node)
    this.#receiver.onLinkDown(node)
    this.#awake.wake(this.#byRange.values(), node)
  }

  /** The process of `node` is gone: what it led needs a new leader now, not after an election timeout. */
  onNodeGone(node: NodeId): void {
    for (const replica of this.#byRange.values()) {
      if (replica.core.role === 'leader' || replica.nodeOf(replica.core.leader) !== node) continue
      replica.core.onLeaderUnreachable(turnToCampaign(replica.descriptor, this.#options, this.stores))
      this.markDirty(replica)
    }
  }

  // --- the host's side of a replica ---

  send(to: NodeId, replica: Replica, message: Message): boolean {
    const isSent = this.#options.links.sendRaft(to, replica.descriptor.rangeId, message)
    if (isSent) this.counts.raftMessagesSent++
    else this.counts.raftMessagesUnsent++
    return isSent
  }

  needSync(replica: Replica, ready: Ready): void {
    this.#loop.needSync(replica, ready)
  }

  markDirty(replica: Replica): void {
    if (replica.isClosed) return
    if (!replica.core.quiescent) this.#awake.add(replica)
    this.#loop.add(replica)
  }

  onRoleChange(replica: Replica): void {
    const { core, descriptor } = replica
    // Nothing is applied here before it is on the disk, which does not answer.
    if (core.role !== 'leader' && this.stores.report.condition === 'stalled') replica.abandonProposals()
    if (core.role === 'leader') this.counts.leaderChanges++
    else if (descriptor.rangeId === SYSTEM_RANGE_ID) this.#options.onSystemLeadership(undefined)
    this.#options.logger.debug('role-changed', {
      rangeId: descriptor.rangeId,
      role: core.role,
      term: core.term,
      leader: replica.nodeOf(core.leader),
    })
  }

  call(to: NodeId, request: RangeRequest, onReply: (reply: RangeReply | undefined) => void): boolean {
    return this.#options.links.call(to, request, onReply)
  }

  sendSnapshot(replica: Replica, peer: ReplicaId): void {
    this.#sender.send(replica, peer)
  }

  onDescriptorChanged(replica: Replica): void {
    const { descriptor, replicaId } = replica
    const replicas = descriptor.replicas.map((place) => `${place.replicaId}@${place.nodeId} ${place.type}`)
    const { rangeId, epoch } = descriptor
    this.#options.logger.info('replicas-changed', { rangeId, replicaId, confVersion: epoch.confVersion, replicas })
    this.#options.onDescriptors([descriptor])
  }

  /**
   * The right half's group begins, or goes on where its log was before a crash. Where the left half is led, the right one is
   * campaigned for at once.
   */
  onSplit(left: Replica, right: ReplicaState): void {
    const { logger, onDescriptors } = this.#options
    const { descriptor, replicaId } = right
    this.#openReplica(right)
    this.#receiver.onCreated(replicaId)
    onDescriptors([left.descriptor, descriptor])
    logger.info('range-split', { rangeId: left.descriptor.rangeId, right: descriptor.rangeId, replicaId })
    const early = this.#early.take(replicaId)
    const replica = this.#byRange.get(descriptor.rangeId)
    if (replica === undefined) return
    if (left.core.role === 'leader') this.campaign(replica)
    else if (early !== undefined) replica.step(early.message, early.from)
  }

  onMerged(left: Replica, right: ReplicaState): void {
    const { rangeId } = left.descriptor
    this.#absorb(rangeId, [right])
    this.#options.logger.info('range-merged', { rangeId, right: right.descriptor.rangeId, replicaId: right.replicaId })
    this.#options.onDescriptors([left.descriptor])
    // Its log may go once its tombstone is durable; after a crash it goes at the next opening.
    this.#options.state
      .flush()
      .then(() => this.#options.log.removeGroup(right.replicaId))
      .catch((error) => this.onFatal(error))
  }

  onMergeStep({ descriptor }: Replica, step: string): void {
    const { rangeId, epoch, merge } = descriptor
    this.#options.logger.info('merge-step', { rangeId, step, version: epoch.version, attempt: merge?.attempt })
    this.#options.onDescriptors([descriptor])
  }

  askOutcome(lock: Intent, at: Version): Promise<DecidedReply> {
    return this.#options.askOutcome(lock, at)
  }

  askTimestamps(waiter: TimestampWaiter): boolean {
    const { timestamps } = this.#options
    if (!timestamps.isSilent) timestamps.ask(waiter)
    return !timestamps.isSilent
  }

  askTimestampsForWrites(waiter: TimestampWaiter): boolean {
    if (!this.isHoldingWrites) return this.askTimestamps(waiter)
    this.#held.push(waiter)
    return true
  }

  /** If the disk has no room for a flush either, `stores` decides which writes are accepted. */
  get isHoldingWrites(): boolean {
    return this.#options.state.isFull && this.stores.canFlush
  }

  #releaseHeldWrites(): void {
    if (this.#held.length === 0 || this.isHoldingWrites) return
    for (const waiter of this.#held.splice(0)) this.#options.timestamps.ask(waiter)
  }

  onLeadershipUsable(replica: Replica): void {
    if (replica.descriptor.rangeId === SYSTEM_RANGE_ID) this.#options.onSystemLeadership(replica)
  }

  get oracle(): TimestampIssuer {
    return this.#options.oracle
  }

  /**
   * Destroys a replica of this store that is in its range no more, or that is silenced: its state and its log, durably. Its id
   * is not used again. Rejects as the state does; without effect when it is being replaced by a snapshot, or gone already.
   */
  destroy(state: ReplicaState): Promise<void> {
    return destroyReplica(this.#host, state)
  }

  /**
   * Makes the survivor of a recovery a new group; see `succeed`. Returns false if nothing has
   * changed.
   */
  async recover(state: ReplicaState, recovery: RangeRecovery, firstWrite?: ChooseFirstWrite): Promise<boolean> {
    const successor = await succeed(this.#host, state, recovery, firstWrite)
    if (successor === undefined || this.#phase === 'closed') return successor !== undefined
    this.#openReplica(successor)
    const replica = this.#byRange.get(recovery.rangeId)!
    this.onDescriptorChanged(replica)
    this.campaign(replica)
    return true
  }

  /** Silences a replica of what was given up by a recovery; without effect while a snapshot is being installed. */
  giveUp(replica: Replica): void {
    this.quarantine.giveUp(replica)
  }

  onFatal(error: unknown): void {
    if (this.#phase === 'closed') return
    this.#stop()
    this.#options.onFatal(error)
  }

  // --- lifecycle ---

  /**
   * Stops campaigning and moves every leadership to a peer, while still serving or redirecting
   * requests. Resolves once no leadership can move and requests have stopped arriving. Gives up after
   * `timeoutMs`, or when the transfers make no progress because the peers are draining too.
   */
  async drain(timeoutMs: number): Promise<void> {
    if (this.#phase === 'running') this.#phase = 'draining'
    const { clock } = this.#options
    const deadline = clock.now() + timeoutMs
    let [fewest, progressAt] = [Number.POSITIVE_INFINITY, clock.now()]
    while (this.#phase !== 'closed') {
      const replicas = [...this.replicas()]
      const moving = replicas.filter((replica) => this.leaderships.move(replica, 'draining') === 'moving').length
      const now = clock.now()
      if (moving < fewest) [fewest, progressAt] = [moving, now]
      if (now >= deadline || (moving > 0 && now - progressAt >= DRAIN_STUCK_MS)) return
      if (moving === 0 && now - this.#lastRequestAt >= DRAIN_QUIET_MS && replicas.every(({ isIdle }) => isIdle)) return
      await new Promise<void>((resolve) => clock.after(DRAIN_POLL_MS, resolve))
    }
  }

  /** Answers everything that waits and stops. Does not close the log or the state. */
  close(): void {
    if (this.#phase !== 'closed') this.#stop()
  }

  #stop(): void {
    this.#phase = 'closed'
    this.#ticks?.cancel()
    this.#sender.close()
    this.#receiver.close()
    for (const replica of this.#byRange.values()) replica.close()
    this.#loop.close()
  }

  // --- ticks ---

  #tick(): void {
    try {
      if (this.#phase === 'running') this.campaigns.tick()
      this.#awake.tick()
      this.stores.onTick()
      this.leaderships.onTick(this.#byRange.values())
      this.retention.onTick()
      this.#releaseHeldWrites()
      this.#sender.onTick()
      this.#receiver.onTick()
    } catch (error) {
      this.onFatal(error)
    }
  }

  // --- opening ---

  /** These ranges are part of another one from now on: their replicas here take no part any more. */
  #absorb(by: RangeId, going: readonly ReplicaState[]): void {
    for (const state of going) {
      const { rangeId } = state.descriptor
      const replica = this.#byRange.get(rangeId)
      if (replica?.state === state) this.#leave(replica)
      this.quarantine.forget(state)
      this.absorbed.add(rangeId, by)
    }
  }

  /** It takes no part any more. */
  #leave(replica: Replica): void {
    this.#byRange.delete(replica.descriptor.rangeId)
    this.#awake.delete(replica)
    this.#sender.forget(replica)
    replica.close()
    if (replica.descriptor.rangeId === SYSTEM_RANGE_ID) this.#options.onSystemLeadership(undefined)
  }

  #openReplica(state: ReplicaState): void {
    const { log, random, limits, clock, observer, state: store } = this.#options
    const { descriptor, replicaId } = state
    // What was lost of the log may have been this group's.
    if (isRightHalf(state) && !log.groups.has(replicaId) && !log.hasUnattributedDamage) beginSplitLog(log, replicaId)
    const group = log.groups.get(replicaId)
    if (group === undefined || group.damaged) {
      this.quarantine.addDamaged(state, group === undefined ? 'log-missing' : 'log-damaged')
      return
    }
    if (isOutdated(state, group)) {
      this.quarantine.addDamaged(state, 'state-damaged')
      return
    }
    const core = openRaftGroup(state, group, { random, limits })
    const replica = new Replica({ core, log: group, state, store, clock, host: this, limits, observer })
    this.#byRange.set(descriptor.rangeId, replica)
    observer?.onOpened(replica)
    this.markDirty(replica)
  }

  /**
   * A message for a replica that is not here. If it may be, it comes to be when its range is cut out of another one here, or by
   * a snapshot, which waits while a range here has any of its keys. A leader is asked for one; so is whoever would lead and
   * does not get there: the vote of a right half that its store has leapt over may be the one that is missing.
   */
  #onStranger(from: NodeId, rangeId: RangeId, message: Message): void {
    const { to, from: leader, term, kind } = message
    if (!mayCreate(this.#host, rangeId, to)) return
    const isAgain = kind === 'vote-request' && this.#early.add({ from, rangeId, message })
    const isHere = isAgain || kind === 'heartbeat' || kind === 'append-request'
    if (!isHere || this.#receiver.expects(to)) return
    this.#options.links.sendRaft(from, rangeId, { kind: 'snapshot-request', from: to, to: leader, term })
  }

  #snapshotsHost(): SnapshotsHost {
    const { nodeId, clock, logger, log, state, links } = this.#options
    return {
      ...{ nodeId, clock, logger, log, state, links, counts: this.counts, snapshotRate: this.snapshotRate },
      replica: (rangeId) => this.#byRange.get(rangeId),
      silencedState: (rangeId) => this.silenced.get(rangeId)?.state,
      destroy: (former) => this.destroy(former),
      leave: (replica) => this.#leave(replica),
      onGone: (state) => this.quarantine.forget(state),
      absorb: (by, going) => this.#absorb(by, going),
      hasRoom: (bytes) => this.stores.hasRoomForRanges(bytes),
      onCreated: (created) => {
        if (this.#phase === 'closed') return
        this.#openReplica(created)
        this.#early.take(created.replicaId)
        const replica = this.#byRange.get(created.descriptor.rangeId)
        if (replica !== undefined) this.onDescriptorChanged(replica)
      },
      onUnreadable: (replica, error) => this.quarantine.onUnreadable(replica, error),
      onFatal: (error) => this.onFatal(error),
    }
  }
}
