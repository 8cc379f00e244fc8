import type {
  ClusterInfo,
  ClusterSettings,
  ConfirmedRange,
  Heat,
  LostRanges,
  NodeInfo,
  OperatorInfo,
  OperatorRequest,
  Overview,
  RangeDecision,
  RangeExplanation,
  RangeFilter,
  RangeHashes,
  RangeList,
  RebalancePlan,
  RebalancePlanRequest,
  RebalanceStatus,
  RecoveryOutcome,
  SettingsPatch,
  Traffic,
  UpgradeInfo,
} from '@cordillera/api'
import type { Diagnosis, Done, Key, NodeId, Version } from '@cordillera/base'
import type { AccessStore, BatchIdempotency, Fence, KeySpan, Mutation, Span, VersionedValue } from '@cordillera/ranges'
import type { AdmissionController, Router, Watch, WatchPlan } from '@cordillera/router'

/**
 * The server's view of a node. Every call completes exactly once, by its deadline. Failures must be
 * `CordilleraError`s; clients see any other error as INTERNAL.
 */
export interface ServedNode extends ServedAdmin {
  readonly router: ServedRouter & RouterLoad
}

/** The part that needs no grant. Handlers reach keys only through `RequestGate.router`. */
export interface ServedAdmin {
  readonly access: AccessStore
  readonly health: ServedHealth
  readonly operations: { readonly spans: ServedCompaction }
  cluster(): Promise<ClusterInfo>
  doctor(): Promise<Diagnosis>
  nodes(): Promise<readonly NodeInfo[]>
  /** Returns the matching ranges in key order. */
  ranges(filter: RangeFilter): Promise<RangeList>
  /** The current values of `HttpServerOptions.nodeMetrics`, by name. */
  metrics(): Readonly<Record<string, number>>
  /** Returns why the node should get no new clients, or undefined if it is ready. */
  whyUnready(needsAllRanges?: boolean): string | undefined
  readonly placement: ServedPlacement
  readonly presplitter: ServedPresplitter
  readonly upgrades: ServedUpgrades
}

interface ServedPresplitter {
  /** Splits at the keys, and scatters those ranges or the span's. False if they are still moving. */
  scatter(wanted: { keys: readonly Key[]; span?: Span }): Promise<boolean>
}

interface ServedUpgrades {
  status(): Promise<UpgradeInfo>
  hold(): Promise<UpgradeInfo>
  finalize(): Promise<UpgradeInfo>
}

export interface ServedHealth {
  readonly diagnostics: ServedDiagnostics
  readonly rebalances: ServedRebalances
  /** Rejects with NOT_FOUND for an unknown node, or with UNAVAILABLE if it cannot tell. */
  requireNode(node: NodeId): Promise<void>
  /** Rejects like `requireNode`, and with CONFLICT for a later process of a machine. */
  setWeight(node: NodeId, weight: number): Promise<void>
  /** Empty unless writes compete for the keys of the range. */
  explainContention(rangeId: number): Promise<RangeDecision[]>
  overview(): Promise<Overview>
  heat(): Promise<Heat>
  traffic(): Promise<Traffic>
}

interface ServedRebalances {
  status(): Promise<RebalanceStatus>
  plan(change: RebalancePlanRequest): Promise<RebalancePlan>
  /** Rejects with `CONFLICT` if the plan of the change is not feasible. */
  check(change: RebalancePlanRequest): Promise<void>
}

/** All methods resolve to JSON. */
export interface ServedDiagnostics {
  history(node: NodeId): Promise<string>
  /** By default those of this node. Without `names`, it lists the names. */
  metrics(node: NodeId | undefined, names: readonly string[] | null, sinceMs: number): Promise<string>
  profile(node: NodeId, durationMs: number): Promise<string>
}

export interface ServedCompaction {
  /** Compacts the first part of the span on a node. Returns the start of the rest, if any. */
  compactStep(node: NodeId, span: KeySpan, isFirst: boolean): Promise<Key | null>
}

export interface MetricInfo {
  /** Without the prefix `cordillera_`. It may end in labels: `errors_total{code="A"}`. */
  readonly name: string
  readonly type: 'counter' | 'gauge' | 'histogram'
  readonly help: string
}

/** All methods reject with NOT_FOUND for an unknown range, node or operator. */
export interface ServedPlacement {
  /**
   * Starts a durable operator, or returns a running one with the same goal. If there is nothing to
   * do, the operator is `done`. Any error except OUTCOME_UNKNOWN means that nothing was started.
   */
  startOperator(request: OperatorRequest): Promise<OperatorInfo>
  /** Returns running and recent operators, newest first. */
  operators(): Promise<readonly OperatorInfo[]>
  /** Resolves when the operator finishes, or with its current state after `timeoutMs`. */
  awaitOperator(operatorId: number, timeoutMs: number): Promise<OperatorInfo>
  /** Steps that cannot be undone still complete. Rejects with CONFLICT for a finished operator. */
  cancelOperator(operatorId: number): Promise<OperatorInfo>
  explain(rangeId: number): Promise<RangeExplanation>
  /** Explains why this node should not stop now. Undefined if it may. */
  stopObstacle(): Promise<string | undefined>
  /** Like {@link stopObstacle}, but if this node may stop, no other machine may for now. */
  takeStopPermit(): Promise<string | undefined>
  settings(): Promise<ClusterSettings>
  /** Only the settings that an administrator has set, even if to the value of the default. */
  chosenSettings(): Promise<Partial<ClusterSettings>>
  /**
   * Applies the patch atomically. Rejects with BAD_REQUEST if settings contradict each other, and
   * with CONFLICT unless the settings in `expected` have those values.
   */
  setSettings(patch: SettingsPatch, expected?: Partial<ClusterSettings>): Promise<ClusterSettings>
  /** Hashes the replicas of one range, or of all ranges. */
  hashes(rangeId: number | undefined): Promise<readonly RangeHashes[]>
  /**
   * Recovers a range that lost its quorum; CONFLICT if it did not. Without `acceptDataLoss`, it
   * only rejects with a BAD_REQUEST that describes the possible loss.
   */
  recoverRange(rangeId: number, acceptDataLoss: boolean, fingerprint?: string): Promise<OperatorInfo>
  assessRanges(rangeIds: readonly number[]): Promise<LostRanges>
  recoverRanges(ranges: readonly ConfirmedRange[]): Promise<RecoveryOutcome[]>
}

interface RouterLoad {
  readonly stats: { readonly operationsWaiting: number; readonly operationsLeaderless: number }
  readonly admission: Pick<AdmissionController, 'tryAdmit'>
}

/** Deadlines use the server's clock. Keys include their keyspace prefix. */
export interface ServedRouter
  extends Pick<Router, 'put' | 'delete' | 'modify' | 'get' | 'getStale' | 'getMany' | 'scan' | 'scanMerged' | 'count'> {
  readonly transactions: ServedTransactions
  watch(plan: WatchPlan): ServedWatch
}

export interface ServedTransactions {
  /** Applies all mutations or none. If a key occurs twice, the last mutation wins. */
  write(
    mutations: readonly Mutation[],
    deadlineMs: number,
    idempotency?: BatchIdempotency,
    fence?: Fence,
  ): Promise<Version>
}

export type ServedWatch = Pick<Watch, 'started' | 'next' | 'close'>
export type WriteDone = Done<Version>
export type ReadDone = Done<VersionedValue | undefined>
