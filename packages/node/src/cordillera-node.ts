import {
  CordilleraError,
  everyTick,
  InvariantViolation,
  type NodeId,
  SweepPace,
  sleep,
  type Timer,
} from '@cordillera/base'
import {
  Admissions,
  DriverCommands,
  type HeartbeatAnswer,
  Heartbeats,
  LeaderPlacement,
  LoadMeter,
  PlacementClient,
  PlacementDriver,
} from '@cordillera/cluster'
import { RangeOperations } from '@cordillera/range-operations'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { Replicas } from '@cordillera/replicas'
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
import { RaftLog, StateStore } from '@cordillera/storage'
import { Oracle, type Snapshots, type SystemRange, TimestampClient } from '@cordillera/timestamps'
import * as v from 'valibot'
import type { ClusterInfo, NodeInfo, RangeInfo } from './admin.js'
import { encodeWelcome, isGreeting } from './clients/client-messages.js'
import { ClientRequests } from './clients/client-requests.js'
import { describeCluster, describeNode, describeRange, type RangeFilter, selectDescriptors } from './cluster-view.js'
import type { NodeConfig, NodePorts } from './config.js'
import { type FoundedIdentity, Founding } from './joining/founding.js'
import { firstFreeIds } from './joining/founding-document.js'
import { createFoundingReplicas } from './joining/founding-replicas.js'
import type { NodeAddress } from './joining/join-messages.js'
import { NodeMembership } from './joining/node-membership.js'
import { PeerFile } from './joining/peer-file.js'
import { LatencyWindow } from './latency-window.js'
import { type NodeMetrics, takeMetrics } from './metrics.js'
import { nodeRangeCall } from './node-range-call.js'
import { NodeReports } from './node-reports.js'
import { whyUnready } from './readiness.js'
import { ReplicatedIndexes } from './replicated-indexes.js'
import { ServedRanges } from './served-ranges.js'
import { openState, restoreReplicas } from './store/open-state.js'
import { RosterKeeper } from './store/replica-roster.js'
import { SpaceMeter } from './store/space-meter.js'
import { StoreGossip } from './store-gossip.js'

/**
 * One node: everything below it put together from ports, in one place, from top to bottom.
 *
 * Start: the state database is opened first (with it the directory's lock), then the log; then the node listens, for
 * founding only; then it has an identity, counted up to a new incarnation; only then replicas exist and peers are met.
 * A failure of the disk, or a broken invariant, stops everything and resolves {@link failed}.
 */

const SECOND_MS = 1_000
/** So long cursors may take to come back when all processes were killed. */
const CURSORS_RETURN_MS = 5_000
/** How often the disk's free room is measured: much less than it takes to fill the reserve. */
const SPACE_MS = 500

/** Asks a peer not to hand leaderships back to the caller. A lost call only costs time. */
const DRAINING = defineCall({ name: 'draining', request: v.null(), reply: schema.nothing })

export class CordilleraNode {
  readonly identity: FoundedIdentity
  readonly router: Router
  readonly snapshots: Snapshots
  readonly operations: RangeOperations
  readonly placement: PlacementClient
  /** Active only while this node leads the system range. */
  readonly driver: PlacementDriver
  /** Resolves when the store has stopped itself, with the reason. */
  readonly failed: Promise<Error>
  readonly #ports: NodePorts
  readonly #log: RaftLog
  readonly #state: StateStore
  readonly #replicas: Replicas
  readonly #links: PeerLinks
  readonly #calls: Calls
  readonly #members: NodeMembership
  readonly #oracle: Oracle
  readonly #timestamps: TimestampClient
  readonly #leaderPlacement: LeaderPlacement
  readonly #heartbeats: Heartbeats
  readonly #served: ServedRanges
  /** As the placement driver said last. */
  #membership = 'member'
  readonly #storeGossip: StoreGossip
  readonly #space: SpaceMeter
  readonly #load: LoadMeter
  readonly #sweeps = new SweepPace()
  readonly #replicatedIndexes: ReplicatedIndexes
  readonly #reports: NodeReports
  readonly #roster: RosterKeeper
  #timers: Timer[] = []
  #phase: 'running' | 'draining' | 'closed' = 'running'
  #onFailed: (error: Error) => void = () => {}

  /** Resolves once the node has an identity and its replicas are open: after founding, which may take for ever. */
  static async start(config: NodeConfig, ports: NodePorts): Promise<CordilleraNode> {
    const { clock, logger, transport } = ports
    const hashSeed = ports.random.u32()
    const opened = await openState(ports, (engine) =>
      StateStore.open({ engine, clock, logger, hashSeed, ...config.state }),
    )
    const { state } = opened
    const fsyncs = new LatencyWindow()
    // The log opens before the replicas exist.
    let replicas: Replicas | undefined
    const log = await RaftLog.open({
      disk: ports.logDisk,
      clock,
      logger,
      freeBytesMin: () => replicas?.stores.shortBytes ?? config.replicas.store.diskReserveBytes,
      ...config.log,
      syncObserver: (sample) => {
        fsyncs.add(sample.durationMs)
        replicas?.stores.onSync(sample.durationMs)
        ports.observer?.onLogSync?.(sample)
      },
      onLogBytesMax: ({ groups }) => replicas?.retention.onLogBytesMax(groups),
    })
    await restoreReplicas(opened, log, config.knownBatch)
    const founding = new Founding(config, ports)
    // Until the node has an identity, it has no links and only answers other joining nodes.
    const onGuest = async (body: Uint8Array): Promise<Uint8Array> => {
      if (!isGreeting(body)) return founding.onGuest(body)
      throw new CordilleraError('UNAVAILABLE', { detail: 'the node does not belong to a cluster yet' })
    }
    const handlers = { ...refusingHandlers, onGuest, onFatal: () => {} }
    const links = new PeerLinks({ transport, clock, logger, handlers, durableBatch: () => log.durableBatch })
    await links.start()
    const identity = await founding.found()
    await createFoundingReplicas({ state, log, founding }, identity)
    const peerFile = new PeerFile(ports.identityDisk, logger)
    const remembered = await peerFile.read()
    const node = new CordilleraNode({ config, ports, identity, state, log, links, fsyncs, peerFile, remembered })
    replicas = node.#replicas
    node.#attach(founding)
    node.#begin()
    return node
  }

  private constructor(deps: {
    readonly config: NodeConfig
    readonly ports: NodePorts
    readonly identity: FoundedIdentity
    readonly state: StateStore
    readonly log: RaftLog
    readonly links: PeerLinks
    readonly fsyncs: LatencyWindow
    readonly peerFile: PeerFile
    readonly remembered: readonly NodeAddress[]
  }) {
    const { config, ports, identity, state, log, links, fsyncs, peerFile, remembered } = deps
    const { clock, random, logger, transport } = ports
    this.identity = identity
    this.#ports = ports
    this.#log = log
    this.#state = state
    this.#links = links
    this.#roster = new RosterKeeper(ports.identityDisk, logger)
    this.#load = new LoadMeter(random)
    this.failed = new Promise((resolve) => {
      this.#onFailed = resolve
    })
    const { nodeId, document } = identity
    const calls = new Calls(nodeId, links)
    this.#calls = calls
    const nodes = () => this.#members.nodeIds()

    // Without HTTP there are no cursors that could outlive this process.
    const returnMs = config.httpAddress === '' ? 0 : CURSORS_RETURN_MS
    this.#oracle = new Oracle({ clock, logger, knownNodes: nodes, returnMs })
    const ranges = new RangeDirectory({
      rangeCall: nodeRangeCall(nodeId, () => this.#replicas, links),
      clock,
      random,
      onLost: (rangeId) => this.operations.finder.onLost(rangeId),
      onMissing: (key) => this.operations.finder.onMissing(key),
    })
    this.#timestamps = new TimestampClient({
      ranges,
      clock,
      systemReplica: () => this.#replicas.replica(SYSTEM_RANGE_ID),
      onSafePoint: (safePoint) => state.advanceSafePoint(safePoint),
      onSilent: () => {
        for (const replica of this.#replicas.replicas()) replica.refuseTimestampWaiters()
      },
    })
    const { snapshots } = this.#timestamps
    this.snapshots = snapshots
    this.router = new Router({ ranges, snapshots, incarnation: identity.incarnation, clock, random, logger })
    this.#replicas = new Replicas({
      nodeId,
      clock,
      random,
      logger,
      log,
      state,
      links,
      limits: config.replicas,
      timestamps: this.#timestamps,
      oracle: this.#oracle,
      onSystemLeadership: (range) => this.#onSystemLeadership(range),
      askOutcome: (lock, at) => this.router.transactions.outcomeOf(lock, at),
      ...(ports.observer?.replicas && { observer: ports.observer.replicas }),
      onDescriptors: (descriptors) => {
        this.router.learn(descriptors)
        this.#roster.write(this.#state)
      },
      onStoreChanged: () => this.#storeGossip.broadcast(),
      onFatal: (error) => this.fail(error),
    })

    const { router } = this
    const replicas = this.#replicas
    const { stores } = replicas
    const core = { nodeId, identity, clock, random, logger, links, calls, router, replicas, stores, state, nodes }
    this.#members = new NodeMembership({ ...core, config, transport, peerFile, remembered })
    this.#leaderPlacement = new LeaderPlacement(core)
    this.#storeGossip = new StoreGossip(core)
    this.#replicatedIndexes = new ReplicatedIndexes(calls, replicas)
    this.#space = new SpaceMeter({
      ...core,
      disk: ports.logDisk,
      ballastDisk: ports.identityDisk,
      isClosed: () => this.#phase === 'closed',
    })
    this.operations = new RangeOperations({
      ...core,
      ...firstFreeIds(document),
      snapshots,
      scrubMs: config.scrubMs,
      newestTimestamp: () => this.#timestamps.newestKnown,
    })

    const { operations } = this
    const table = new SystemTable({ router, clock })
    const ids = new IdAllocator({ router, clock, name: 'operator', first: 1 })
    const cluster = {
      ...core,
      operations,
      finder: operations.finder,
      table,
      members: this.#members,
      load: this.#load,
    }
    this.driver = new PlacementDriver({ ...cluster, ids, founded: document.descriptors })
    new DriverCommands({ ...cluster, driver: this.driver })
    this.placement = new PlacementClient(cluster)
    this.#heartbeats = new Heartbeats({ ...cluster, onAnswer: (answer) => this.#onHeartbeatAnswer(answer) })
    this.#served = new ServedRanges(cluster)
    this.#reports = new NodeReports({
      ...cluster,
      driver: this.driver,
      fsyncs,
      version: config.version,
      membership: () => (this.#phase === 'draining' ? 'draining' : this.#membership),
    })
    calls.handle(DRAINING, (_, from) => void replicas.leaderships.drainingNodes.add(from))
  }

  // --- for people ---

  async cluster(): Promise<ClusterInfo> {
    return describeCluster(await this.#reports.picture())
  }

  async nodes(): Promise<NodeInfo[]> {
    const picture = await this.#reports.picture()
    return picture.registered.map((node) => describeNode(picture, node))
  }

  /** The ranges that fit the filter, in key order. */
  async ranges(filter: RangeFilter): Promise<{ ranges: RangeInfo[] }> {
    const picture = await this.#reports.picture()
    const selected = selectDescriptors(picture.descriptors, filter)
    return { ranges: selected.map((descriptor) => describeRange(picture, descriptor)) }
  }

  get durableBatch(): number {
    return this.#log.durableBatch
  }

  metrics(): NodeMetrics {
    return takeMetrics({
      timestamps: this.#timestamps,
      log: this.#log,
      state: this.#state,
      replicas: this.#replicas,
      router: this.router,
      links: this.#links,
    })
  }

  /** Whether it is registered, every range known here has a leader that it can reach, and nobody has asked to drain it. */
  isReady(): boolean {
    return this.whyUnready() === undefined
  }

  /** For a person; undefined when it is ready. */
  whyUnready(): string | undefined {
    return whyUnready({
      phase: this.#phase,
      membership: this.#membership,
      members: this.#members,
      served: this.#served,
    })
  }

  // --- lifecycle ---

  /**
   * Takes no new work, answers what is under way and hands every leadership to a reachable peer. Resolves when that is
   * done, or could not be within `timeoutMs`.
   */
  async drain(timeoutMs: number): Promise<void> {
    if (this.#phase !== 'running') return
    this.#phase = 'draining'
    const { clock, logger } = this.#ports
    logger.info('draining')
    for (const { nodeId } of this.#members.registered()) this.#announceDraining(nodeId)
    const deadline = clock.now() + timeoutMs
    await Promise.race([this.router.drain(), sleep(clock, timeoutMs)])
    await this.#replicas.drain(Math.max(0, deadline - clock.now()))
    logger.info('drained')
  }

  /** Flushes the state, seals the log and closes everything. Idempotent. Does not hand leaderships over: drain first. */
  async close(): Promise<void> {
    if (this.#phase === 'closed') return
    this.#stop()
    await this.#links.close()
    await this.#state.close(!this.#replicas.stores.isShort)
    await this.#log.close()
    this.#ports.logger.info('closed')
  }

  #begin(): void {
    const { identity } = this
    const { nodeId, document, clusterId, incarnation } = identity
    this.router.learn(document.descriptors)
    this.router.learn(this.#replicas.descriptors())
    const { recoveredBatch } = this.#log
    this.#links.identify({ clusterId, nodeId, incarnation }, { recoveredBatch, nonce: this.#ports.random.u32() })
    this.#space.measure()
    const { clock } = this.#ports
    this.#timers = [
      everyTick(clock, SECOND_MS, () => this.#onSecond()),
      everyTick(clock, SPACE_MS, () => this.#space.measure()),
    ]
    this.#members.start()
    this.#timestamps.start()
    this.#leaderPlacement.onStart()
    this.#ports.logger.info('node-started', {
      clusterId,
      nodeId,
      incarnation,
      replicas: this.#replicas.size,
      silenced: this.#replicas.registry.quarantined.size,
    })
  }

  #stop(): void {
    this.#phase = 'closed'
    this.#members.close()
    this.operations.leaders.close()
    for (const timer of this.#timers) timer.cancel()
    this.#timestamps.close()
    this.#oracle.close()
    this.driver.onLeadingEnded()
    this.router.close()
    this.#replicas.close()
  }

  /** The store must not go on: everything stops where it is, and nothing more is acknowledged. */
  fail(cause: unknown): void {
    if (this.#phase === 'closed') return
    const error = cause instanceof Error ? cause : new InvariantViolation(String(cause))
    this.#ports.logger.error('store-stopped', { error: error.message, stack: error.stack })
    this.#stop()
    void this.#links.close()
    this.#onFailed(error)
  }

  /** Starts to serve other nodes, clients and joiners. */
  #attach(founding: Founding): void {
    const { router, snapshots, identity } = this
    const { clock } = this.#ports
    const replicas = this.#replicas
    const calls = this.#calls
    const places = () => this.#members.places()
    const handlers: PeerHandlers = {
      onGuest: async (body) =>
        isGreeting(body) ? encodeWelcome({ clusterId: identity.clusterId, members: places() }) : founding.onGuest(body),
      onRaft: (from, rangeId, message) => replicas.dispatcher.onRaft(from, rangeId, message),
      onRangeRequest: (_from, request, reply) => replicas.executeForeign(request, reply),
      onSnapshot: (from, message) => replicas.dispatcher.onSnapshot(from, message),
      onAsk: calls.onAsk,
      onLinkUp: (node) => this.#onLinkUp(node),
      onLinkDown: (node) => replicas.dispatcher.onLinkDown(node),
      onNodeGone: (node) => replicas.dispatcher.onNodeGone(node),
      onOutdated: (by, detail) => this.fail(outdated(by, detail)),
      onFatal: (error) => this.fail(error),
    }
    this.#links.attach(handlers, new ClientRequests({ calls, replicas, router, snapshots, clock, places }))
    const admissions = new Admissions({
      router,
      clock,
      first: firstFreeIds(identity.document).firstNodeId,
    })
    founding.admitWith((token) => admissions.admit(token))
  }

  #onSecond(): void {
    // Where no group writes, nobody else is told.
    const failure = this.#log.failure ?? this.#state.failure
    if (failure !== undefined) this.fail(failure)
    if (this.#phase === 'closed') return
    this.#roster.write(this.#state)
    const isSweep = this.#sweeps.isDue(this.#replicas.size)
    this.#load.sample(isSweep ? this.#replicas.replicas() : this.#replicas.awake(), isSweep)
    this.#heartbeats.onSecond(isSweep)
    this.#replicatedIndexes.onSecond()
    this.#served.onSecond()
    this.driver.onRound()
    this.operations.onRound()
    if (this.#phase === 'running') this.#leaderPlacement.onSecond()
    this.#storeGossip.broadcast()
  }

  #onLinkUp(node: NodeId): void {
    // Recoveries must be the first thing that the peer hears.
    this.operations.recoveryWatch.onLinkUp(node)
    this.#replicas.dispatcher.onLinkUp(node)
    this.#members.onLinkUp(node)
    this.#replicas.stores.forgetPeer(node)
    this.#storeGossip.onLinkUp(node)
    if (this.#phase === 'running') this.#leaderPlacement.onLinkUp(node)
    else this.#announceDraining(node)
  }

  #announceDraining(node: NodeId): void {
    if (node !== this.identity.nodeId) void this.#calls.tryAsk(node, DRAINING, null)
  }

  /** The placement driver is there, and balances leaderships: nobody else is to. */
  #onHeartbeatAnswer({ membership, settings }: HeartbeatAnswer): void {
    this.#membership = membership
    if (settings !== undefined) {
      this.#load.splitLoadPerSec = settings.rangeSplitLoadPerSec
      this.#replicas.snapshotRate.bytesPerSec = settings.snapshotBytesPerSecMax
    }
    this.#leaderPlacement.onDriverHeard()
  }

  /** The oracle and the placement driver run on the leader of the system range. */
  #onSystemLeadership(range: SystemRange | undefined): void {
    if (range === undefined) {
      this.#oracle.onLeadingEnded()
      this.driver.onLeadingEnded()
    } else {
      // Peers must hear of all recoveries before they get a timestamp from this node.
      this.operations.recoveryWatch.onRound()
      this.#oracle.onLeading(range)
      this.driver.onLeading()
    }
  }
}

function outdated(by: NodeId, detail: string): CordilleraError {
  return new CordilleraError('DIRECTORY_INVALID', {
    detail: `node ${by} knows a later state of this node than its data directory has: ${detail}. An old copy was restored, the directory was copied, or the log lost its end. Empty the directory`,
  })
}
