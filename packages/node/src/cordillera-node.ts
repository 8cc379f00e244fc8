import type { ClusterInfo, NodeInfo, RangeFilter, RangeList } from '@cordillera/api'
import {
  assert,
  CordilleraError,
  Deferred,
  type Diagnosis,
  type Incarnation,
  InvariantViolation,
  type NodeId,
  OwnProtocol,
  Pace,
  SweepPace,
  type Timer,
  waitAtMost,
} from '@cordillera/base'
import {
  AccessTable,
  type ConfigCalls,
  ConfigRows,
  configCalls,
  type HeartbeatAnswer,
  Heartbeats,
  JoinerIds,
  LeaderPlacement,
  LoadMeter,
  PlacementClient,
  PlacementDriver,
  Presplitting,
  RollCall,
  RowMonitor,
  Upgrades,
  UtilizationMeter,
} from '@cordillera/cluster'
import { RangeOperations } from '@cordillera/range-operations'
import { type KeySpan, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { Replicas, SyncReads } from '@cordillera/replicas'
import { IdAllocator, Router, SystemTable } from '@cordillera/router'
import {
  Calls,
  defineCall,
  type PeerHandlers,
  PeerLinks,
  RangeDirectory,
  refusingHandlers,
  schema,
} from '@cordillera/rpc'
import { RaftLog, STATE_MEMORY_BYTES, StateStore } from '@cordillera/storage'
import { hurrySafePoint, Oracle, type Snapshots, type SystemRange, TimestampClient } from '@cordillera/timestamps'
import { NodeWatches } from '@cordillera/watch'
import * as v from 'valibot'
import { encodeWelcome, isGreeting, REPORT_SNAPSHOTS, type Welcome } from './clients/client-messages.js'
import { ClientRequests } from './clients/client-requests.js'
import { isStandalone, type NodeConfig, type NodePorts } from './config.js'
import { type FoundedIdentity, Founding } from './joining/founding.js'
import { firstFreeIds } from './joining/founding-document.js'
import { createFoundingReplicas } from './joining/founding-replicas.js'
import { readProtocol } from './joining/identity.js'
import type { NodeAddress } from './joining/join-messages.js'
import { NodeMembership } from './joining/node-membership.js'
import { PeerFile } from './joining/peer-file.js'
import type { NodeMetrics } from './metrics/metric-list.js'
import type { NodeHealth } from './node-health.js'
import { nodeRangeCall } from './node-range-call.js'
import { ReplicatedIndexes } from './replicated-indexes.js'
import { LatencyWindow } from './status/latency-window.js'
import { whyUnready } from './status/readiness.js'
import { ServedRanges } from './status/served-ranges.js'
import { IntentGossip } from './store/intent-gossip.js'
import { openState, restoreReplicas } from './store/open-state.js'
import { RosterFile } from './store/replica-roster.js'
import { SpaceMeter } from './store/space-meter.js'
import { StoreGossip } from './store/store-gossip.js'
import { DamageHistory } from './vitals/damage-history.js'

const SECOND_MS = 1_000
/** How long HTTP cursors have to reclaim their snapshots after the whole cluster restarts. */
const CURSORS_RETURN_MS = 5_000
/** How long a closing node waits for the oracle's last record. It may still commit after a restart. */
const RESIGN_MS = 250
/** Must be much shorter than the time it takes to fill the disk reserve. */
const SPACE_CHECK_MS = 500
const INTENT_GOSSIP_MS = 100
/** Placement and the other jobs of each second would be most of the cost of a rest. */
const RESTING_BEATS_PER_ROUND = 8

/** Asks a peer not to hand leaderships back to the caller. A lost call only costs time. */
const DRAINING = defineCall({ name: 'draining', request: v.null(), reply: schema.nothing })

interface OpenedParts {
  readonly config: NodeConfig
  readonly ports: NodePorts
  readonly identity: FoundedIdentity
  readonly protocol: OwnProtocol
  readonly pace: Pace
  readonly state: StateStore
  readonly log: RaftLog
  readonly links: PeerLinks
  readonly fsyncs: LatencyWindow
  readonly resources: UtilizationMeter
  readonly peerFile: PeerFile
  readonly remembered: readonly NodeAddress[]
  readonly damage: DamageHistory
}

/** Builds a node from its ports, and owns its timers and lifecycle. */
export class CordilleraNode {
  readonly identity: FoundedIdentity
  readonly protocol: OwnProtocol
  /** For all routine timers of the node and its host. */
  readonly pace: Pace
  readonly router: Router
  readonly snapshots: Snapshots
  readonly syncReads: SyncReads
  readonly operations: RangeOperations
  readonly placement: PlacementClient
  readonly presplitting: Presplitting
  readonly upgrades: Upgrades
  readonly access: AccessTable
  /** Active only while this node leads the system range. */
  readonly driver: PlacementDriver
  /** Resolves with the cause if a disk failure or a broken invariant stops the node. */
  readonly failed: Promise<Error>
  /** The same cause. It is set before pending operations fail. */
  failure: Error | undefined
  readonly #health: NodeHealth | undefined
  readonly #ports: NodePorts
  readonly #log: RaftLog
  readonly #state: StateStore
  readonly #replicas: Replicas
  readonly #links: PeerLinks
  readonly #calls: Calls
  readonly #rows: RowMonitor
  readonly #members: NodeMembership
  readonly #oracle: Oracle
  #closing: Promise<void> | undefined
  readonly #timestamps: TimestampClient
  readonly #leaderPlacement: LeaderPlacement
  readonly #heartbeats: Heartbeats
  readonly #rollCall: RollCall
  readonly #served: ServedRanges
  /** From the placement driver's last heartbeat reply. */
  #membership = 'member'
  readonly #storeGossip: StoreGossip
  readonly #space: SpaceMeter
  readonly #load: LoadMeter
  readonly #utilization: UtilizationMeter
  readonly #sweeps = new SweepPace()
  readonly #replicatedIndexes: ReplicatedIndexes
  readonly #watches: NodeWatches
  readonly #damage: DamageHistory
  readonly #roster: RosterFile
  readonly #intentGossip: IntentGossip
  #timers: Timer[] = []
  #restingBeats = 0
  #phase: 'running' | 'draining' | 'closed' = 'running'
  readonly #failed = new Deferred<Error>()

  /**
   * Resolves once the node belongs to a cluster and its replicas are open. Has no timeout.
   * Nobody can ask a standalone node for its health. It passes no `Health`, and so does not load it.
   */
  static async start(config: NodeConfig, given: NodePorts, Health?: typeof NodeHealth): Promise<CordilleraNode> {
    const damage = await DamageHistory.open(given.identityDisk, given.clock)
    const ports = { ...given, logger: damage.wrap(given.logger) }
    const { clock, logger, transport } = ports
    const founding = new Founding(config, ports)
    const stored = await readProtocol(ports.identityDisk, config.release)
    const protocol = new OwnProtocol(config.release, stored, (raised) => founding.storeProtocol(raised))
    const hashSeed = ports.random.u32()
    const budget = transport.clientBudget?.port.node
    // The state database opens first, because it locks the directory.
    const opened = await openState(ports, (engine) =>
      StateStore.open({ engine, disk: ports.logDisk, clock, logger, protocol, hashSeed, budget, ...config.state }),
    )
    const { state } = opened
    const fsyncs = new LatencyWindow()
    const resources = new UtilizationMeter({ clock, busyMs: ports.busyMs })
    // The log opens before the replicas exist.
    let replicas: Replicas | undefined
    let space: SpaceMeter | undefined
    const log = await RaftLog.open({
      disk: ports.logDisk,
      clock,
      logger,
      freeBytesMin: () => replicas?.stores.shortBytes ?? config.replicas.store.diskReserveBytes,
      hasPeers: !isStandalone(config),
      ...config.log,
      syncObserver: (sample) => {
        fsyncs.add(sample.durationMs)
        resources.onSync(sample.durationMs, sample.bytes)
        replicas?.stores.onSync(sample.durationMs)
        space?.onLogWritten(sample.bytes)
        ports.observer?.onLogSync?.(sample)
      },
      onLogBytesMax: (groups) => replicas?.retention.onLogBytesMax(groups),
    })
    try {
      await restoreReplicas(opened, log, config.knownBatch)
      // Until the node has an identity, it has no links and only answers other joining nodes.
      const onGuest = async (body: Uint8Array): Promise<Uint8Array> => {
        if (!isGreeting(body)) return founding.onGuest(body)
        throw new CordilleraError('UNAVAILABLE', { detail: 'the node does not belong to a cluster yet' })
      }
      const handlers = { ...refusingHandlers, onGuest, onFatal: () => {} }
      const durableBatch = () => log.durableBatch
      const pace = new Pace(clock)
      const links = new PeerLinks({
        transport,
        clock,
        pace,
        logger,
        handlers,
        protocol,
        durableBatch,
        limits: config.patience,
        backlogBytesMax: config.backlogBytesMax,
      })
      await links.start()
      const identity = await founding.found()
      await protocol.raise(founding.protocol)
      await createFoundingReplicas({ state, log, founding }, identity)
      const peerFile = new PeerFile(ports.identityDisk, logger)
      const remembered = await peerFile.read()
      const parts = {
        config,
        ports,
        identity,
        protocol,
        pace,
        state,
        log,
        links,
        fsyncs,
        resources,
        peerFile,
        remembered,
        damage,
      }
      const node = new CordilleraNode(parts, Health)
      replicas = node.#replicas
      space = node.#space
      node.#attach(founding, config)
      node.#begin(config)
      return node
    } catch (error) {
      // The log prepares a segment in the background, and would take its closed files for a bad disk.
      await log.close().catch(() => {})
      throw error
    }
  }

  private constructor(deps: OpenedParts, Health: typeof NodeHealth | undefined) {
    const { config, ports, identity, protocol, pace, state, log, links, peerFile, remembered, damage } = deps
    const { clock, random, logger, transport } = ports
    this.identity = identity
    this.protocol = protocol
    this.pace = pace
    this.#ports = ports
    this.#damage = damage
    this.#log = log
    this.#state = state
    this.#links = links
    this.#roster = new RosterFile(ports.identityDisk, logger, protocol)
    this.#load = new LoadMeter(random)
    this.#utilization = deps.resources
    this.failed = this.#failed.promise
    const { nodeId, document } = identity
    const calls = new Calls(nodeId, links, links.protocolFor)
    this.#calls = calls
    const nodes = () => this.#members.nodeIds()

    // Without HTTP there are no cursors that could outlive this process.
    const returnMs = config.httpAddress === '' ? 0 : CURSORS_RETURN_MS
    this.#oracle = new Oracle({
      clock,
      pace,
      logger,
      onFatal: (error) => this.fail(error),
      knownNodes: nodes,
      peerClocks: () => this.#health?.vitals.clockMonitor,
      returnMs,
    })
    const ranges = new RangeDirectory({
      rangeCall: nodeRangeCall(nodeId, () => this.#replicas, links),
      silentMs: config.patience?.silentMs,
      clock,
      random,
      onLost: (rangeId) => this.operations.finder.onLost(rangeId),
      onMissing: (key) => void this.operations.finder.lookUp(key),
    })
    this.#timestamps = new TimestampClient({
      ranges,
      clock,
      pace,
      systemReplica: () => this.#replicas.replica(SYSTEM_RANGE_ID),
      arrivals: () => this.#replicas.arrivals,
      onSafePoint: (safePoint) => state.advanceSafePoint(safePoint),
      onSilent: () => {
        for (const replica of this.#replicas.replicas()) replica.refuseTimestampWaiters()
      },
    })
    const { snapshots } = this.#timestamps
    this.snapshots = snapshots
    this.router = new Router({
      ...config.router,
      ranges,
      distanceTo: (node) => this.#members.distanceTo(node),
      protocol,
      snapshots,
      incarnation: identity.incarnation,
      clock,
      random,
      logger,
      openWatch: (plan) => this.#watches.open(plan),
    })
    this.#replicas = new Replicas({
      nodeId,
      clock,
      pace,
      random,
      logger,
      protocol,
      log,
      state,
      links,
      limits: config.replicas,
      timestamps: this.#timestamps,
      oracle: this.#oracle,
      onSystemLeadership: (range) => this.#onSystemLeadership(range),
      askOutcome: (lock, at) => this.router.transactions.steps.outcomeOf(lock, at),
      ...(ports.observer?.replicas && { observer: ports.observer.replicas }),
      onDescriptors: (descriptors) => {
        this.router.learn(descriptors)
        this.operations.finder.changes.isOutdated = true
        this.#watches.index.invalidate()
        this.#roster.write(this.#state)
      },
      onRecorded: (recording, changes) => this.#watches.notices.onRecorded(recording, changes),
      onStoreChanged: () => this.#storeGossip.broadcast(),
      onFatal: (error) => this.fail(error),
    })

    const { router } = this
    const replicas = this.#replicas
    const { stores } = replicas
    this.syncReads = new SyncReads(replicas, this.#oracle, clock)
    const core = { nodeId, identity, clock, pace, random, logger, links, calls, router, replicas, stores, state, nodes }
    const decommissioned = () => this.#health?.vitals.decommissioned ?? []
    this.#members = new NodeMembership({ ...core, config, transport, peerFile, remembered, decommissioned })
    this.#watches = new NodeWatches({
      ...core,
      snapshots,
      timestamps: this.#timestamps,
      memoryBytesMax: (config.state?.memoryBytesMax ?? STATE_MEMORY_BYTES) / 2,
      narrowRangesMax: config.replicas.narrowWatchRangesMax,
    })
    this.#leaderPlacement = new LeaderPlacement(core)
    this.#storeGossip = new StoreGossip(core)
    this.#intentGossip = new IntentGossip(core)
    this.#replicatedIndexes = new ReplicatedIndexes(calls, replicas)
    this.#space = new SpaceMeter({ ...core, ports, config, isClosed: () => this.#phase === 'closed' })
    this.operations = new RangeOperations({
      ...core,
      ...firstFreeIds(document),
      snapshots,
      scrubMs: config.scrubMs,
      sha256: ports.sha256,
      onDivergence: (rangeId) => this.upgrades.onDivergence(rangeId),
      hurrySafePoint: () => this.#hurrySafePoint(config),
      newestTimestamp: () => this.#timestamps.newestKnown,
    })

    const { operations } = this
    const table = new SystemTable({ router, clock })
    const ids = new IdAllocator({ router, clock, name: 'operator', first: 1 })
    const own = { members: this.#members, load: this.#load, isStandalone: isStandalone(config) }
    const cluster = { ...core, ...own, operations, finder: operations.finder, table }
    this.driver = new PlacementDriver({ ...cluster, ids, founded: document.descriptors })
    this.#rollCall = new RollCall(cluster)
    this.placement = new PlacementClient({ ...cluster, rollCall: this.#rollCall })
    this.presplitting = new Presplitting({ ...cluster, placement: this.placement })
    this.#rows = new RowMonitor(core)
    this.access = new AccessTable({ table, rows: this.#rows, authenticator: ports.authenticator })
    const { finalizeAfterMs } = config
    const rowUsers = { ...cluster, rows: this.#rows }
    const backups = new ConfigRows({ ...rowUsers, access: this.access })
    this.upgrades = new Upgrades({ ...rowUsers, protocol, placement: this.placement, finalizeAfterMs })
    this.#heartbeats = new Heartbeats({
      ...cluster,
      resources: this.#utilization,
      space: this.#space,
      silences: () => this.#health?.vitals.silences() ?? [],
      onAnswer: (answer) => this.#onHeartbeatAnswer(answer),
    })
    this.#served = new ServedRanges(cluster)
    this.#health =
      Health &&
      new Health({
        ...deps,
        ...cluster,
        transport,
        oracle: this.#oracle,
        timestamps: this.#timestamps,
        heartbeats: this.#heartbeats,
        served: this.#served,
        driver: this.driver,
        placement: this.placement,
        upgrades: this.upgrades,
        watches: this.#watches,
        backups,
        space: this.#space,
        membership: () => (this.#phase === 'draining' ? 'draining' : this.#membership),
      })
  }

  get health(): NodeHealth {
    assert(this.#health !== undefined, 'a standalone node does not report its health')
    return this.#health
  }

  cluster(): Promise<ClusterInfo> {
    return this.health.cluster()
  }

  doctor(): Promise<Diagnosis> {
    return this.health.doctor()
  }

  nodes(): Promise<NodeInfo[]> {
    return this.health.nodes()
  }

  ranges(filter: RangeFilter): Promise<RangeList> {
    return this.health.ranges(filter)
  }

  metrics(): NodeMetrics {
    return this.health.metrics()
  }

  get members(): Pick<NodeMembership, 'machineOf' | 'serving' | 'reload'> {
    return this.#members
  }

  /** Estimates the size of this node's part of a span. */
  async storedBytes(span: KeySpan): Promise<number> {
    return (await this.#state.sizeOf(span)).bytes
  }

  get config(): ConfigCalls {
    const { clusterId, nodeId } = this.identity
    const nodeCount = (): number => this.#members.nodeIds().length
    return configCalls(clusterId, (call, request) => this.#calls.ask(nodeId, call, request), nodeCount)
  }

  get watchHistoryMs(): number {
    return this.#state.changes.limits.watchHistoryMs
  }

  keepChangesAfter(version: number): void {
    this.#state.changes.keepAfter(version)
  }

  get durableBatch(): number {
    return this.#log.durableBatch
  }

  /** True if no other machine is connected that could take this one's clients. */
  get isAlone(): boolean {
    const members = this.#members
    const own = members.machineOf(this.identity.nodeId)
    return !members.nodeIds().some((nodeId) => members.machineOf(nodeId) !== own && this.#links.isUp(nodeId))
  }

  /** True if the node runs and has no replica. */
  get isEmpty(): boolean {
    return this.#phase !== 'closed' && this.#replicas.size === 0
  }

  /** Stricter than {@link whyUnready}: it is also false while a leadership is handed over. */
  isReady(): boolean {
    return this.whyUnready() === undefined && this.#served.canReachAllLeaders
  }

  whyUnready(needsAllRanges = false): string | undefined {
    return whyUnready(
      {
        phase: this.#phase,
        membership: this.#membership,
        members: this.#members,
        served: this.#served,
        authenticator: this.#ports.authenticator,
      },
      needsAllRanges,
    )
  }

  /** From now on, other nodes do not count on this one when they decide whether they may stop. */
  prepareToStop(): void {
    this.#rollCall.isStopping = true
  }

  /** Refuses new work, finishes pending requests and transfers all leaderships, or times out. */
  async drain(timeoutMs: number): Promise<void> {
    if (this.#phase !== 'running') return
    this.#phase = 'draining'
    this.pace.wake()
    this.prepareToStop()
    const { clock, logger } = this.#ports
    logger.info('draining')
    this.#watches.close()
    for (const { nodeId } of this.#members.registered()) this.#announceDraining(nodeId)
    const deadline = clock.now() + timeoutMs
    await waitAtMost(clock, timeoutMs, this.router.drain())
    await this.#replicas.drain(Math.max(0, deadline - clock.now()))
    logger.info('drained')
  }

  /** Flushes the state and seals the log. Idempotent. Drain first to transfer leaderships. */
  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    this.pace.wake()
    await waitAtMost(this.#ports.clock, RESIGN_MS, this.#oracle.resign())
    if (this.#phase === 'closed') return
    this.#stop()
    await this.#links.close()
    await this.protocol.close()
    await this.#damage.save()
    // A process in another container may take the directory as soon as the state database closes.
    const hasRoom = !this.#replicas.stores.isShort
    await this.#state.close(hasRoom, () => this.#log.close({ isTrimming: hasRoom }))
    this.#ports.logger.info('closed')
  }

  #begin({ restsWhenIdle }: NodeConfig): void {
    const { nodeId, document, clusterId, incarnation } = this.identity
    const { random, logger } = this.#ports
    const { pace } = this
    this.router.learn(document.descriptors)
    this.router.learn(this.#replicas.descriptors())
    const { recoveredBatch } = this.#log
    this.#links.identify({ clusterId, nodeId, incarnation }, { recoveredBatch, nonce: random.u32() })
    this.#space.measure()
    this.#timers = [
      pace.everyTick(SECOND_MS, () => this.#onSecond()),
      pace.everyTick(SPACE_CHECK_MS, () => this.#space.measure()),
    ]
    if (this.#health !== undefined) this.#timers.push(this.#health.vitals.start(pace))
    if (Number.isFinite(this.#replicas.intents.bytesMax))
      this.#timers.push(pace.everyTick(INTENT_GOSSIP_MS, () => this.#intentGossip.broadcast()))
    if (restsWhenIdle) this.#timers.push(pace.allowRest(() => this.#hasWork()))
    this.#members.start()
    this.#timestamps.start()
    this.#leaderPlacement.onNodeUp()
    logger.info('node-started', {
      clusterId,
      nodeId,
      incarnation,
      replicas: this.#replicas.size,
      quarantined: this.#replicas.registry.quarantined.size,
    })
  }

  #stop(): void {
    this.#phase = 'closed'
    this.#watches.close()
    this.#members.close()
    this.operations.leaders.close()
    for (const timer of this.#timers) timer.cancel()
    this.#timestamps.close()
    this.#oracle.close()
    this.driver.onLeadingEnded()
    this.router.close()
    this.#replicas.close()
    this.#roster.close()
  }

  /** Stops the node at once. It acknowledges nothing afterwards. */
  fail(cause: unknown): void {
    if (this.#phase === 'closed') return
    const error = cause instanceof Error ? cause : new InvariantViolation(String(cause))
    this.#ports.logger.error('store-stopped', { error: error.message, stack: error.stack })
    this.failure = error
    this.#stop()
    void this.#links.close()
    this.#failed.resolve(error)
  }

  /** Starts to serve other nodes, clients and joiners. */
  #attach(founding: Founding, { trustsClients = false }: NodeConfig): void {
    const { router, snapshots, identity, protocol } = this
    const { clock, transport, authenticator } = this.#ports
    const loginOf = authenticator && ((client: NodeId) => transport.loginOf?.(client))
    const replicas = this.#replicas
    const calls = this.#calls
    calls.handle(DRAINING, (_, from) => void replicas.leaderships.drainingNodes.add(from))
    const welcome = (): Welcome => {
      const members = this.#members.servingAddresses()
      const hears = members
        .filter(({ nodeId }) => this.#links.isUp(nodeId))
        .map(({ nodeId }) => ({ nodeId, incarnation: this.#links.incarnationOf(nodeId) }))
      return { clusterId: identity.clusterId, members, nodeId: identity.nodeId, hears }
    }
    const handlers: PeerHandlers = {
      onGuest: async (body) => (isGreeting(body) ? encodeWelcome(welcome()) : founding.onGuest(body)),
      onRaft: (from, rangeId, message) => replicas.dispatcher.onRaft(from, rangeId, message),
      onRangeRequest: (_from, request, reply) => replicas.executeForeign(request, reply),
      onSnapshot: (from, message) => replicas.dispatcher.onSnapshot(from, message),
      onAsk: calls.onAsk,
      onLinkUp: (node, incarnation) => this.#onLinkUp(node, incarnation),
      onLinkDown: (node) => this.#onLinkDown(node),
      onNodeGone: (node) => replicas.dispatcher.onNodeGone(node),
      onOutdated: (by, detail) => this.fail(outdated(by, detail)),
      onFatal: (error) => this.fail(error),
    }
    this.#links.attach(
      handlers,
      new ClientRequests({
        calls,
        replicas,
        router,
        snapshots,
        clock,
        protocol,
        welcome,
        lookUp: (key) => this.operations.finder.lookUp(key),
        trustsClients,
        loginOf,
      }),
    )
    const joinerIds = new JoinerIds({ router, clock, first: firstFreeIds(identity.document).firstNodeId })
    founding.admitWith((token) => joinerIds.admit(token))
  }

  #hasWork(): boolean {
    return this.#phase !== 'running' || this.#replicas.hasWork || this.#links.hasWork || this.#watches.hasWork
  }

  #onSecond(): void {
    // An idle store has no write that would report the failure.
    const failure = this.#log.failure ?? this.#state.failure
    if (failure !== undefined) this.fail(failure)
    if (this.#phase === 'closed') return
    if (this.pace.isResting && ++this.#restingBeats % RESTING_BEATS_PER_ROUND !== 0) {
      // Watches must answer their parked calls before those time out.
      this.#watches.onSecond()
      return
    }
    this.#roster.onSecond(this.#state)
    // On a full disk, the log could not get its space back.
    if (!this.#replicas.stores.isShort) this.#log.shrinkIfQuiet()
    if (this.#replicas.stores.isCramped && this.#replicas.stores.canFlush) this.#log.freeUnneeded()
    const isSweep = this.#sweeps.isDue(this.#replicas.size)
    this.#load.sample(isSweep ? this.#replicas.replicas() : this.#replicas.awake(), isSweep)
    this.#load.sampleGateway(this.router.stats)
    const { snapshotBytesSent, snapshotBytesReceived } = this.#replicas.counts
    this.#utilization.onSecond({
      isLinkQueued: this.#health?.vitals.linkMonitor.isQueued === true,
      readBytesPerSec: this.#load.total.readBytesPerSec,
      copiedBytes: snapshotBytesSent + snapshotBytesReceived,
    })
    this.#heartbeats.onSecond(isSweep)
    this.#replicatedIndexes.onSecond()
    this.#served.onSecond()
    this.#health?.onSecond()
    void this.#damage.save()
    this.driver.onRound()
    this.#rows.onSecond()
    this.upgrades.onSecond(this.#replicas.replica(SYSTEM_RANGE_ID)?.core.role === 'leader')
    this.operations.onRound()
    this.#watches.onSecond()
    if (this.#phase === 'running') this.#leaderPlacement.onSecond()
    this.#storeGossip.broadcast()
  }

  #hurrySafePoint({ restsWhenIdle }: NodeConfig): void {
    // The clients of such a node rest too, and would report only at their next beat.
    if (restsWhenIdle)
      for (const client of this.#links.clients()) void this.#calls.tryAsk(client, REPORT_SNAPSHOTS, null)
    this.snapshots.recountSoon()
    hurrySafePoint(this.#oracle, this.#timestamps)
  }

  #onLinkUp(node: NodeId, incarnation: Incarnation): void {
    // Recoveries must be the first thing that the peer hears.
    this.operations.recoveryMonitor.onLinkUp(node)
    this.#health?.vitals.clockMonitor.onLinkUp(node)
    this.#health?.vitals.linkMonitor.onLinkUp(node, incarnation)
    this.#replicas.dispatcher.onLinkUp(node)
    this.#members.onLinkUp(node)
    this.access.onLinkUp()
    this.#replicas.stores.forgetPeer(node)
    this.#storeGossip.onLinkUp(node)
    this.#intentGossip.onLinkUp(node)
    if (this.#phase === 'running') this.#leaderPlacement.onNodeUp()
    else this.#announceDraining(node)
  }

  #onLinkDown(node: NodeId): void {
    this.#replicas.dispatcher.onLinkDown(node)
    this.#intentGossip.onLinkDown(node)
    const isAnnounced = this.#replicas.leaderships.drainingNodes.has(node)
    this.#health?.vitals.onLinkDown(node, isAnnounced)
    if (!isAnnounced) this.#served.onPeerLost()
  }

  #announceDraining(node: NodeId): void {
    if (node !== this.identity.nodeId) void this.#calls.tryAsk(node, DRAINING, null)
  }

  #onHeartbeatAnswer(answer: HeartbeatAnswer): void {
    const { membership, settings, wantsSplitKeys, isLoadShifting } = answer
    this.#health?.onHeartbeatAnswer(answer)
    this.#membership = membership
    this.#load.isLoadShifting = isLoadShifting === true
    if (settings !== undefined) {
      this.#load.splitLoadPerSec = wantsSplitKeys ? settings.rangeSplitLoadPerSec : 0
      this.#state.changes.limits = settings
    }
  }

  /** The oracle and the placement driver run on the leader of the system range. */
  #onSystemLeadership(range: SystemRange | undefined): void {
    if (range === undefined) {
      this.#oracle.onLeadingEnded()
      this.driver.onLeadingEnded()
    } else {
      // Peers must hear of all recoveries before they get a timestamp from this node.
      this.operations.recoveryMonitor.onRound()
      this.#oracle.onLeading(range)
      this.driver.onLeading()
    }
  }
}

function outdated(by: NodeId, detail: string): CordilleraError {
  return new CordilleraError('DIRECTORY_INVALID', {
    detail: `node ${by} knows a later state of this node than the one in its data directory: ${detail}. An old copy was restored, the directory was copied, or the log was truncated. Empty the directory`,
  })
}
