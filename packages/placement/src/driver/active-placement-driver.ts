import type { ClusterSettings } from '@cordillera/api'
import {
  type Clock,
  CordilleraError,
  hasCode,
  type IdleTimers,
  ignoreCoded,
  type Key,
  type Logger,
  type NodeId,
  type RangeId,
} from '@cordillera/base'
import type { RangeOperations } from '@cordillera/range-operations'
import type { Descriptor, Span } from '@cordillera/ranges'
import type { MultiRaftHost } from '@cordillera/replicas'
import type { IdAllocator, Router, SystemTable } from '@cordillera/router'
import type { RpcEndpoint } from '@cordillera/rpc'
import type { Heartbeat, HeartbeatAnswer } from '../heartbeats/heartbeat-rpc.js'
import { type CachedRange, ReportedRangeIndex } from '../heartbeats/reported-range-index.js'
import { DrainDecommissionRunner } from '../operators/drain-decommission-runner.js'
import {
  isNodeTask,
  isPinOnly,
  type OperatorRecord,
  type OperatorSubject,
  type OperatorTask,
  subjectsOf,
} from '../operators/operator.js'
import type { OperatorBuilder } from '../operators/operator-builder.js'
import { BY_COMMAND, type OperatorActions, OperatorController } from '../operators/operator-controller.js'
import { abandonRangeTask, performRangeTask } from '../operators/range-tasks.js'
import {
  type ClusterState,
  type Membership,
  type PlacementSettings,
  placementSettings,
  type ReportedRange,
  STANDALONE_LIMITS,
} from '../rules/cluster-state.js'
import { decide } from '../rules/decide.js'
import { type DecommissionAnswer, decideDecommission } from '../rules/decommission.js'
import { drainObstacle } from '../rules/drain-obstacle.js'
import { SAMPLING_UTILIZATION } from '../rules/load-splits.js'
import { parseLocality } from '../rules/locality.js'
import { isSameHost } from '../rules/machines.js'
import { MergeColocationTracker } from '../rules/merge-colocation-tracker.js'
import { NodeCapacityEstimator } from '../rules/node-capacity-estimator.js'
import { isTrusted, wasDownSince } from '../rules/node-liveness.js'
import type { Decision, Operator } from '../rules/operator.js'
import { RangeLoadSmoother } from '../rules/range-load-smoother.js'
import { decideScatter, SCATTER_REASON, type ScatterRequest } from '../rules/scatter.js'
import { readSettings } from '../tables/cluster-settings.js'
import { inheritMembership, NodeMembershipTable } from '../tables/node-membership-table.js'
import type { ClusterMembers } from '../tables/node-registry.js'
import { PinnedSplitKeys } from '../tables/pinned-split-keys.js'
import { IdlePlacementPacer, PAUSE_MS_PER_RANGE } from './idle-placement-pacer.js'
import { MergeBackoff } from './merge-backoff.js'
import { NodeLivenessTracker } from './node-liveness-tracker.js'
import type { NodeOutageHistory } from './node-outage-history.js'
import { hasLearnerOf, isReported, operatorOf } from './reported-operators.js'

export interface PlacementDriverDeps {
  readonly table: SystemTable
  readonly ids: Pick<IdAllocator, 'allocate'>
  readonly rpc: RpcEndpoint
  readonly operations: RangeOperations
  readonly members: ClusterMembers
  readonly router: Pick<Router, 'descriptors'>
  readonly storeMonitor: Pick<MultiRaftHost['storeMonitor'], 'isHealthy' | 'isOnlySlow' | 'wouldDecline'>
  /** The initial ranges of the cluster. Automatic merges keep their boundaries. */
  readonly initialDescriptors: readonly Descriptor[]
  /** A standalone node keeps one range. It takes no commands, so its driver starts with a heartbeat. */
  readonly isStandalone?: boolean
  readonly clock: Clock
  readonly idleTimers?: Pick<IdleTimers, 'idleUntilMs'>
  readonly logger: Logger
}

interface StateParts {
  readonly hasRanges: boolean
  /** After a split, one half may be reported before the other. Decisions must wait for both. */
  readonly mayHaveGaps?: boolean
}

/** Hears of each operator on a range that succeeds. */
export type OnOperatorDone = (record: OperatorRecord, range: CachedRange) => void

/**
 * The pause before a new driver tries again to read the stored operators. It decides nothing until
 * then.
 */
const RELOAD_PAUSE_MS = 500
/** Changes that bypass the driver take effect within this time. Each refresh reads tables. */
const REFRESH_MS = 5_000
/**
 * A node counts as down after this long without a heartbeat. Several must be missed, so that a
 * brief stall does not count.
 */
const SILENT_MS = 6_000
/** Longer than an election, so that the driver asks only about ranges that stay leaderless. */
const LEADERLESS_MS = 5_000
/** A starting cluster has elected all the leaders it can within this time. */
const STARTING_MS = 30_000
/** The effect of a finished operator shows in heartbeats within this time. */
const REPORT_DELAY_MS = 4_000
/**
 * How long the rules leave a range alone after its operator failed or was cancelled. Otherwise they
 * would start the same operator again in the next round.
 */
const BACK_OFF_MS = 30_000
/** After a split or a replica move for load, throughput rises within this time. */
const SHIFTING_MS = 15_000
/** A pause until this time or later has no end. A `Date` reaches only a little further. */
const NEVER_MS = 8e15

/**
 * The placement driver during one leadership of the system range. It needs nothing from its
 * predecessor's memory: it resumes the stored operators, and learns the ranges from heartbeats.
 */
export class ActivePlacementDriver {
  readonly operators: OperatorController
  readonly memberships: NodeMembershipTable
  isLoaded = false
  readonly #deps: PlacementDriverDeps
  readonly #builder: OperatorBuilder
  readonly #pins: PinnedSplitKeys
  readonly #nodeRunner: DrainDecommissionRunner
  readonly #initialStarts: ReadonlySet<Key>
  readonly #startedAtMs: number
  readonly #index = new ReportedRangeIndex()
  readonly #pacer = new IdlePlacementPacer()
  readonly #mergeBackoff = new MergeBackoff(BACK_OFF_MS)
  readonly #liveness: NodeLivenessTracker
  readonly #smoother = new RangeLoadSmoother()
  readonly #capacity = new NodeCapacityEstimator()
  readonly #colocations = new MergeColocationTracker()
  /** Decisions whose operators are not durable yet. */
  readonly #planning = new Map<RangeId, Operator>()
  /** A new driver finds these again, because the rules try to split them in every round. */
  readonly #unsplittable = new Set<RangeId>()
  #settings: ClusterSettings | undefined
  #refreshedAtMs = Number.NEGATIVE_INFINITY
  #shiftingUntilMs = Number.NEGATIVE_INFINITY
  #bytesBottleneckAtMs = Number.NEGATIVE_INFINITY
  #scatteringUntilMs = Number.NEGATIVE_INFINITY
  #extraRoundFromMs = Number.NEGATIVE_INFINITY
  #readsStarted = 0
  #newestRead = 0
  #lookUpAtMs: number | undefined
  #ledCount = 0
  /** Spans that the last lookup did not find on any node. The cluster state leaves them out. */
  #missing: readonly Span[] = []
  #isClosed = false

  constructor(deps: PlacementDriverDeps, builder: OperatorBuilder, outages: NodeOutageHistory, report: OnOperatorDone) {
    const { table, clock, operations, members, initialDescriptors } = deps
    this.#deps = deps
    this.#builder = builder
    this.#pins = new PinnedSplitKeys(table)
    this.#initialStarts = new Set(initialDescriptors.map(({ start }) => start))
    this.#startedAtMs = clock.now()
    this.#lookUpAtMs = this.#startedAtMs + LEADERLESS_MS
    this.memberships = new NodeMembershipTable(table)
    this.#nodeRunner = new DrainDecommissionRunner({
      clock,
      members,
      index: this.#index,
      memberships: this.memberships,
      mayBeLive: (nodeId) => this.#mayBeLive(nodeId, clock.now()),
      isCopying: (rangeId) => this.operators.isCopying(`range ${rangeId}`),
      tryClusterState: () => this.tryClusterState(),
      isCurrent: () => !this.#isClosed,
    })
    const actions: OperatorActions = {
      perform: (task, ms) => {
        this.#pacer.wake()
        if (isNodeTask(task)) return this.#nodeRunner.perform(task, ms)
        return performRangeTask(deps, this.#pins, task, ms).catch((error) => this.#blameSilentNode(task, error))
      },
      abandon: (task) => (isNodeTask(task) ? this.#nodeRunner.abandon(task) : abandonRangeTask(operations, task)),
    }
    const onDone = (record: OperatorRecord): void => {
      const range = isNodeTask(record.task) ? undefined : this.#index.get(record.task.rangeId)
      if (range !== undefined && !isPinOnly(record.task)) report(record, range)
      // Start the next copy at once, instead of leaving both nodes idle until the next round.
      if (record.task.kind === 'change-replicas' && clock.now() >= this.#extraRoundFromMs) this.onRound()
    }
    this.operators = new OperatorController({ ...deps, actions, onDone })
    const canReach = (nodeId: NodeId): boolean => deps.rpc.canReach(nodeId)
    this.#liveness = new NodeLivenessTracker({
      clock,
      index: this.#index,
      operators: this.operators,
      outages,
      canReach,
    })
    void this.#load()
  }

  close(): void {
    this.#isClosed = true
    this.operators.close()
  }

  onHeartbeat(nodeId: NodeId, heartbeat: Heartbeat): HeartbeatAnswer {
    this.memberships.onIncarnation(nodeId, heartbeat.incarnation)
    const resync = !this.#index.onHeartbeat(nodeId, heartbeat, this.#deps.clock.now())
    const nowMs = this.#deps.clock.now()
    if (heartbeat.proven !== undefined) this.#capacity.inherit(heartbeat.proven)
    // A full link or disk is relieved by splitting ranges on all nodes, so all of them sample.
    if (heartbeat.bottlenecks.some((resource) => resource !== 'cpu')) this.#bytesBottleneckAtMs = nowMs
    const isBusy = heartbeat.utilization.cpu >= SAMPLING_UTILIZATION || nowMs - this.#bytesBottleneckAtMs < SILENT_MS
    const wantsSplitKeys = this.#settings?.rangeSplitEagerly === true || (isBusy && this.#canShareLoad())
    return {
      resync,
      wantsSplitKeys,
      proven: { usage: this.#capacity.usage, lastBottlenecks: this.#capacity.lastBottlenecks },
      isLoadShifting: nowMs < this.#shiftingUntilMs,
      membership: this.#nodeRunner.notify(nodeId),
      ...(this.#settings && { settings: this.#settings, decommissioned: this.decommissioned() }),
    }
  }

  /** Builds the cluster state, applies the rules, and starts an operator per decision. */
  onRound(): void {
    const { clock, logger } = this.#deps
    const nowMs = clock.now()
    if (nowMs - this.#refreshedAtMs >= REFRESH_MS) {
      this.#readTables().catch((error) => logger.debug('settings-not-read', { error: String(error) }))
    }
    if (!this.#pacer.isDue(nowMs, () => this.fingerprint(nowMs))) return
    this.#lookUpLeaderless(nowMs)
    const state = this.tryClusterState()
    if (state === undefined) return
    this.#capacity.observe(state)
    this.#cancelHopeless(state)
    this.#cancelDeclined()
    this.#extraRoundFromMs = nowMs + PAUSE_MS_PER_RANGE * state.ranges.length
    const decisions = decide(state)
    this.#colocations.onDecided(decisions, nowMs)
    for (const decision of decisions) void this.#startOperator(decision)
    if (decisions.some(({ operator, code }) => code === 'load' && operator.kind !== 'transfer-leader'))
      this.#shiftingUntilMs = nowMs + SHIFTING_MS
    if (decisions.length > 0 || state.underWay.length > 0) return
    // Keep pauses short while a node may soon leave its grace period or be declared dead.
    const isStable = state.nodes.every(
      ({ membership, liveness }) =>
        isTrusted(liveness, nowMs, state.settings.leaderGraceMs) || membership === 'decommissioned',
    )
    this.#pacer.pause(nowMs, state.ranges.length, isStable ? this.fingerprint(nowMs) : undefined)
  }

  /**
   * Cancels the operators that wait for a lost node: one that is dead, or down and decommissioned.
   * They would keep the rules from repairing their ranges for minutes. A stalled drain fails
   * long before a node is dead, so on its ranges no operator may wait for a node that is down. Nor
   * may a transfer by the rules, which would make the node lead at the moment of its return.
   */
  #cancelHopeless({ nowMs, settings, nodes, ranges }: ClusterState): void {
    const down = nodes.filter(({ liveness }) => liveness.kind === 'down')
    if (down.length === 0) return
    const lost = down.filter(({ liveness, membership }) => {
      const isLeaving = membership === 'decommissioning' || membership === 'decommissioned'
      return isLeaving || liveness.writtenOff === 'lost' || nowMs - liveness.sinceMs >= settings.deadAfterMs
    })
    const draining = nodes.filter(({ membership }) => membership === 'draining').map(({ nodeId }) => nodeId)
    const toDrain = new Set<OperatorSubject>()
    for (const { leader, descriptor } of ranges)
      if (draining.includes(leader)) toDrain.add(`range ${descriptor.rangeId}`)
    for (const { operatorId, task, state, isCancelled, reason } of this.operators.list()) {
      if (state !== 'running' || isCancelled) continue
      const needed = this.#nodesNeededBy(task)
      const blocksDrain = subjectsOf(task).some((subject) => toDrain.has(subject))
      const isRulesTransfer = task.kind === 'transfer-leader' && reason !== BY_COMMAND
      const node = (blocksDrain || isRulesTransfer ? down : lost).find(({ nodeId }) => needed.includes(nodeId))
      if (node === undefined) continue
      this.#deps.logger.info('operator-needs-lost-node', { operatorId, nodeId: node.nodeId })
      const because = `it needs node ${node.nodeId}, which is down${blocksDrain ? ', and would hold up a drain' : ''}`
      this.operators.cancel(operatorId, because).catch(ignoreCoded)
    }
  }

  /**
   * Cancels the rules' transfers to nodes that have become unhealthy since. Their ranges could not
   * be repaired, split or drained meanwhile. An administrator's transfer keeps waiting.
   */
  #cancelDeclined(): void {
    const { storeMonitor, logger } = this.#deps
    for (const { operatorId, task, state, isCancelled, reason } of this.operators.list()) {
      if (task.kind !== 'transfer-leader' || state !== 'running' || isCancelled || reason === BY_COMMAND) continue
      const range = this.#index.get(task.rangeId)
      if (range === undefined || !storeMonitor.wouldDecline(range.descriptor, task.nodeId)) continue
      logger.info('operator-needs-unhealthy-node', { operatorId, nodeId: task.nodeId })
      this.operators.cancel(operatorId, `node ${task.nodeId} has become unhealthy`).catch(ignoreCoded)
    }
  }

  /** The error of an attempt becomes the operator's step, which should say what it waits for. */
  #blameSilentNode(task: OperatorTask, error: unknown): never {
    const silent = this.#nodesNeededBy(task).find((nodeId) => nodeId !== undefined && !this.#deps.rpc.canReach(nodeId))
    if (silent === undefined || !hasCode(error, 'UNAVAILABLE')) throw error
    const detail = `waiting for node ${silent}, which does not answer`
    const { details } = error as CordilleraError
    throw new CordilleraError('UNAVAILABLE', { detail, cause: error, ...(details && { details }) })
  }

  #nodesNeededBy(task: OperatorTask): readonly (NodeId | undefined)[] {
    if (task.kind === 'transfer-leader') return [task.nodeId]
    if (task.kind === 'change-replicas') return [task.add]
    if (task.kind !== 'merge') return []
    const both = [task.rangeId, task.rightId].flatMap((rangeId) => this.#index.get(rangeId)?.descriptor ?? [])
    return both.flatMap(({ replicas }) => replicas.map(({ nodeId }) => nodeId))
  }

  /** Once this resolves, decisions follow the stored settings and memberships. */
  async refresh(): Promise<void> {
    await this.#readTables()
    this.#pacer.wake()
  }

  /** Runs one round of a scatter. True if nothing is left to do, or if placement is off. */
  scatter(request: ScatterRequest): boolean {
    this.#scatteringUntilMs = this.#deps.clock.now() + REPORT_DELAY_MS
    const state = this.tryClusterState()
    const operators = state ? decideScatter(state, request) : []
    if (operators === 'done' || this.#settings?.placementEnabled === false) return true
    for (const operator of operators)
      void this.#startOperator({ kind: 'balance-replicas', operator, ...SCATTER_REASON })
    return false
  }

  /** The ranges as their leaders last reported them, without building the cluster state. */
  reportedRanges(): Iterable<CachedRange> {
    return this.#index.reported()
  }

  /** A drain or decommission counts as soon as it is accepted, so concurrent commands see it. */
  membershipOf(nodeId: NodeId): Membership {
    return inheritMembership(this.#ownMembership(nodeId), this.#ownMembership(this.#deps.members.machineOf(nodeId)))
  }

  decommissioned(): NodeId[] {
    const named = this.memberships.decommissioned()
    if (named.length === 0) return named
    const { members } = this.#deps
    return [...new Set([...named, ...members.nodeIds().filter((id) => named.includes(members.machineOf(id)))])]
  }

  #ownMembership(nodeId: NodeId): Membership {
    const membership = this.memberships.of(nodeId)
    const kind = this.operators.taskOf(`node ${nodeId}`)?.kind
    if (kind === 'drain' && membership === 'member') return 'draining'
    return kind === 'decommission' && membership !== 'decommissioned' ? 'decommissioning' : membership
  }

  drainObstacle(nodeId: NodeId): string | undefined {
    return drainObstacle(this.clusterState(), nodeId)
  }

  /** Throws `UNAVAILABLE` instead of refusing if a node that has just joined might make room. */
  decommissionOf(nodeId: NodeId): DecommissionAnswer {
    const answer = decideDecommission(this.clusterState(), nodeId)
    const newcomer = this.newcomer()
    if (answer.verdict !== 'blocked' || newcomer === undefined) return answer
    throw new CordilleraError('UNAVAILABLE', { detail: `node ${newcomer} has just joined: ${answer.detail}` })
  }

  /** A node that can be reached, but has not registered or reported yet. */
  newcomer(): NodeId | undefined {
    const { members, rpc } = this.#deps
    const registered = new Set(members.registered().map((node) => node.nodeId))
    const isNew = (id: NodeId): boolean => !registered.has(id) || this.#index.lastHeartbeatMs(id) === undefined
    return members.nodeIds().find((id) => rpc.canReach(id) && isNew(id))
  }

  /** Changes whenever a range, a node or a setting does. */
  fingerprint(nowMs: number): string {
    const { members, storeMonitor } = this.#deps
    const nodes = members
      .registered()
      .map(({ nodeId, weight }) => [
        nodeId,
        weight,
        this.membershipOf(nodeId),
        this.#isLive(nodeId, nowMs),
        storeMonitor.isHealthy(nodeId),
        this.#index.figuresOf(nodeId).bottlenecks,
      ])
    const { pausedForMs, isScattering } = this.#pauses()
    return JSON.stringify([this.#index.changes, this.#settings, pausedForMs > 0, isScattering, nodes])
  }

  #pauses(): Pick<PlacementSettings, 'pausedForMs' | 'isScattering' | 'isLoadNew'> {
    const { clock } = this.#deps
    const untilMs = this.#settings?.rebalancePausedUntilMs ?? 0
    const pausedForMs = untilMs >= NEVER_MS ? Number.POSITIVE_INFINITY : Math.max(0, untilMs - clock.wallMs())
    return { pausedForMs, isScattering: clock.now() < this.#scatteringUntilMs, isLoadNew: this.#smoother.isLoadNew }
  }

  clusterState(parts?: StateParts): ClusterState {
    const state = this.tryClusterState(parts)
    if (state !== undefined) return state
    throw new CordilleraError('UNAVAILABLE', { detail: 'the placement driver is still collecting heartbeats' })
  }

  /** Undefined while the driver is still collecting heartbeats. */
  tryClusterState({ hasRanges, mayHaveGaps }: StateParts = { hasRanges: true }): ClusterState | undefined {
    const { clock, members, storeMonitor, initialDescriptors, isStandalone } = this.#deps
    const nowMs = clock.now()
    if (this.#settings === undefined || !this.#hasHeardAllNodes(nowMs)) return undefined
    if (!mayHaveGaps && !this.#index.isComplete(this.#missing)) return undefined
    const reported = (hasRanges ? this.#index.ranges() : []).map((range, i, all): ReportedRange => {
      const { start } = range.descriptor
      const followsGap = all[i - 1]?.descriptor.end !== start
      // With thousands of ranges, a spread would take most of the time of this method.
      return {
        descriptor: range.descriptor,
        leader: this.#isLive(range.leader, nowMs) ? range.leader : 0,
        bytes: range.bytes,
        diskBytes: range.diskBytes,
        unflushedBytes: range.unflushedBytes,
        readsPerSec: range.readsPerSec,
        writesPerSec: range.writesPerSec,
        readBytesPerSec: range.readBytesPerSec,
        writeBytesPerSec: range.writeBytesPerSec,
        entriesPerSec: range.entriesPerSec,
        loadMaxPerSec: range.loadMaxPerSec,
        lastChangedMs: range.lastChangedMs,
        loadSplit: range.loadSplit,
        behind: range.behind,
        startIsPinned: this.#initialStarts.has(start) || this.#pins.has(start) || followsGap,
      }
    })
    const registered = members.registered()
    const nodeIds = registered.map(({ nodeId }) => nodeId)
    const livenesses = this.#liveness.update(nodeIds, (nodeId) => this.#isLive(nodeId, nowMs))
    const nodes = registered.map(({ nodeId, machine, cores, peerAddress, locality, weight }, at) => ({
      nodeId,
      machine,
      cores,
      peerAddress,
      locality: parseLocality(locality) ?? [],
      weight,
      membership: this.membershipOf(nodeId),
      liveness: livenesses[at]!,
      isUnhealthy: !storeMonitor.isHealthy(nodeId),
      isOnlySlow: storeMonitor.isOnlySlow(nodeId),
      ...this.#index.figuresOf(nodeId),
    }))
    const ranges = hasRanges ? this.#smoother.smooth({ ranges: reported, nodes, nowMs }) : []
    const underWay = new Map(this.#planning)
    const copied = new Set<RangeId>()
    for (const record of this.operators.recent(REPORT_DELAY_MS, BACK_OFF_MS)) {
      const { task, state, isLast } = record
      // A range in recovery has no leader, so the rules leave it alone anyway.
      if (isNodeTask(task) || task.kind === 'recover') continue
      const isGivenUp = state !== 'running' && state !== 'done'
      if (isGivenUp && task.kind === 'merge') {
        this.#mergeBackoff.onGivenUp(task.rightId, record, nowMs)
        continue
      }
      // A transfer that failed because its target went down needs no back-off. A node that returns
      // gets no leaderships during its grace period, which serves the same purpose.
      const target = task.kind === 'transfer-leader' ? livenesses[nodeIds.indexOf(task.nodeId)] : undefined
      if (isGivenUp && target && wasDownSince(target, nowMs - BACK_OFF_MS)) continue
      // The rules first remove the learner that a move has left behind. Then the back-off applies.
      if (isGivenUp && hasLearnerOf(task, this.#index)) continue
      // Do not wait for an effect that a later operator may have undone.
      const isOver = state === 'done' && (!isLast || isReported(task, this.#index))
      if (!isOver) underWay.set(task.rangeId, operatorOf(task, this.#index))
      if (!isOver && state === 'done') copied.add(task.rangeId)
    }
    const failedMerges = this.#mergeBackoff.at(nowMs)
    const settings = {
      ...placementSettings(this.#settings, initialDescriptors.length),
      ...this.#pauses(),
      ...(isStandalone && STANDALONE_LIMITS),
    }
    const { usage: provenUsage, lastBottlenecks } = this.#capacity
    const memory = {
      provenUsage,
      lastBottlenecks,
      aligning: this.#colocations.at(nowMs),
      unsplittable: this.#unsplittable,
    }
    return { nowMs, settings, nodes, ranges, underWay: [...underWay.values()], copied, failedMerges, ...memory }
  }

  #canShareLoad(): boolean {
    const nodes = this.#deps.members
      .registered()
      .filter(({ nodeId }) => this.membershipOf(nodeId) === 'member')
      .map(({ machine, peerAddress, locality }) => ({ machine, peerAddress, locality: parseLocality(locality) ?? [] }))
    return nodes.some((a) => a.machine !== undefined || nodes.some((b) => !isSameHost(a, b)))
  }

  #hasHeardAllNodes(nowMs: number): boolean {
    const { members, rpc } = this.#deps
    if (nowMs - this.#startedAtMs >= SILENT_MS) return true
    const reachable = members.registered().filter(({ nodeId }) => rpc.canReach(nodeId))
    return reachable.every(({ nodeId }) => this.#index.lastHeartbeatMs(nodeId) !== undefined)
  }

  /** Only leaders report ranges, so the driver asks the nodes about those that stay leaderless. */
  #lookUpLeaderless(nowMs: number): void {
    const { clock, logger, operations, router } = this.#deps
    const leaderless = this.#index.leaderless()
    if (leaderless.length === 0) {
      this.#lookUpAtMs = undefined
      this.#missing = []
      return
    }
    const { ledCount } = this.#index
    const isElecting = ledCount > this.#ledCount && nowMs - this.#startedAtMs < STARTING_MS
    this.#ledCount = ledCount
    if (isElecting || this.#lookUpAtMs === undefined) this.#lookUpAtMs = nowMs + LEADERLESS_MS
    if (nowMs < this.#lookUpAtMs) return
    this.#lookUpAtMs = nowMs + LEADERLESS_MS
    operations.finder.fetchCached(leaderless).then(
      () => {
        this.#index.fillGaps(router.descriptors(), clock.now())
        this.#missing = this.#index.gaps()
      },
      (error) => logger.error('leaderless-lookup-failed', { error: String(error) }),
    )
  }

  #isLive(nodeId: NodeId, nowMs: number): boolean {
    return this.#index.lastHeartbeatMs(nodeId) !== undefined && this.#mayBeLive(nodeId, nowMs)
  }

  /** A new driver has not heard from any node yet, which does not mean that they are down. */
  #mayBeLive(nodeId: NodeId, nowMs: number): boolean {
    const { rpc, idleTimers } = this.#deps
    const heardAtMs = this.#index.lastHeartbeatMs(nodeId) ?? this.#startedAtMs
    // An idle node rarely sends heartbeats. It has no peers, so it is also the driver.
    const silentSinceMs = Math.max(heardAtMs, idleTimers?.idleUntilMs ?? heardAtMs)
    return rpc.canReach(nodeId) && nowMs - silentSinceMs < SILENT_MS
  }

  async #startOperator({ operator, code, detail }: Decision): Promise<void> {
    const { rangeId } = operator
    if (this.#planning.has(rangeId) || this.operators.of(`range ${rangeId}`) !== undefined) return
    this.#planning.set(rangeId, operator)
    try {
      const task = await (code === 'size' ? this.#planSizeSplit(operator) : this.#builder.planDecided(operator))
      const isStillWanted = !this.#isClosed && (this.#settings?.placementEnabled === true || code === 'drain')
      if (isStillWanted) await this.operators.start(task, `${code}: ${detail}`)
    } catch (error) {
      this.#deps.logger.debug('operator-not-started', { ...operator, error: String(error) })
    } finally {
      this.#planning.delete(rangeId)
    }
  }

  /** Only `CONFLICT` means that there is no split key. A search that times out is no answer. */
  async #planSizeSplit(operator: Operator): Promise<OperatorTask> {
    try {
      const task = await this.#builder.planDecided(operator)
      this.#unsplittable.delete(operator.rangeId)
      return task
    } catch (error) {
      if (hasCode(error, 'CONFLICT')) this.#unsplittable.add(operator.rangeId)
      throw error
    }
  }

  async #readTables(): Promise<void> {
    const { table, clock } = this.#deps
    this.#refreshedAtMs = clock.now()
    const read = ++this.#readsStarted
    const reads = [
      this.operators.refresh(),
      readSettings(table),
      this.memberships.refresh(),
      this.#pins.refresh(),
    ] as const
    const [, settings] = await Promise.all(reads)
    // Reads can finish out of order.
    if (read < this.#newestRead) return
    this.#newestRead = read
    this.#settings = settings
  }

  async #load(): Promise<void> {
    if (this.#isClosed) return
    const { clock, logger } = this.#deps
    try {
      await this.operators.load()
      this.isLoaded = true
      logger.info('placement-driver-started', { operators: this.operators.list().length })
    } catch (error) {
      logger.debug('operators-not-read', { error: String(error) })
      clock.after(RELOAD_PAUSE_MS, () => void this.#load())
    }
  }
}
