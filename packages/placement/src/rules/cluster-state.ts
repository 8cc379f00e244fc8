import type { Key, NodeId, RangeId } from '@cordillera/base'
import type { ClusterSettings, Descriptor } from '@cordillera/ranges'
import type { Locality } from './locality.js'
import type { OnMachine } from './machines.js'
import type { NodeLiveness } from './node-liveness.js'
import type { Operator } from './operator.js'
import type { RequestRates, Resource, Usage, Utilization } from './resources.js'

/** Everything that the placement rules know about the cluster. Figures may be seconds old. */
export interface ClusterState {
  readonly nowMs: number
  readonly settings: PlacementSettings
  /** A node that is not listed gets no replicas, but does not count as dead. */
  readonly nodes: readonly ReportedNode[]
  /** In key order. */
  readonly ranges: readonly ReportedRange[]
  /** At most one per range. Each stays listed until `ranges` shows its effect or it fails. */
  readonly underWay: readonly Operator[]
  /** The merges that wait after a failure, by their right range. */
  readonly failedMerges?: ReadonlyMap<RangeId, FailedMerge>
  /** The ranges in which the latest search found no split key. */
  readonly unsplittable?: ReadonlySet<RangeId>
  /** Ranges whose operator is listed although it has succeeded. It sends no more data. */
  readonly copied?: ReadonlySet<RangeId>
  /**
   * The most that a node has carried per unit of weight, with room to spare. See
   * `NodeCapacityEstimator`.
   */
  readonly provenUsage?: Usage
  /**
   * The resources that were bottlenecks most recently. Load is measured in them until there are
   * others.
   */
  readonly lastBottlenecks?: readonly Resource[]
  /** The ranges that have begun to move to the nodes of their left neighbours, for a merge. */
  readonly aligning?: ReadonlySet<RangeId>
}

export interface FailedMerge {
  readonly detail: string
  readonly untilMs: number
}

/** A `draining` node gives up leaderships; a `decommissioning` node its replicas too. */
export type Membership = 'member' | 'draining' | 'decommissioning' | 'decommissioned'

export interface ReportedNode extends OnMachine {
  /** The cores of its machine. Set together with `machine`. */
  readonly cores?: number | undefined
  readonly peerAddress: string
  readonly locality: Locality
  /** How much it can carry, compared with the other nodes. Defaults to 1. */
  readonly weight?: number | undefined
  readonly membership: Membership
  readonly liveness: NodeLiveness
  /** Its disk is slow or nearly full, or its links flap. It gets no replicas or leaderships. */
  readonly isUnhealthy: boolean
  /** It is unhealthy only because its disk is slow. That is excused if its load is the cause. */
  readonly isOnlySlow?: boolean
  readonly utilization: Utilization
  /**
   * The resources that were full for half a minute in the last five minutes. See
   * `BottleneckDetector`.
   */
  readonly bottlenecks: readonly Resource[]
  /** Its own router accepts about as many operations as its leaders serve, or more. */
  readonly isGateway?: boolean
  /** Absent until it is measured, or if the disk is unlimited. Siblings share one disk. */
  readonly disk?: ReportedDisk | undefined
  /** The size on disk of replicas that left so recently that their space may not be free yet. */
  readonly releasedBytes?: number
}

export function weightOf(node: Pick<ReportedNode, 'weight'> | undefined): number {
  return node?.weight ?? 1
}

/** Both figures leave out the store's reserve, so a disk with no free bytes is nearly full. */
export interface ReportedDisk {
  readonly capacityBytes: number
  readonly freeBytes: number
}

export interface ReportedRange extends RequestRates {
  readonly descriptor: Descriptor
  /** 0 when unknown. */
  readonly leader: NodeId
  /** In tables, before compression. Splits and merges go by these. */
  readonly bytes: number
  /** The space that those tables take. Defaults to `bytes`. */
  readonly diskBytes?: number | undefined
  /** Still in memory. See {@link copiedBytes}. */
  readonly unflushedBytes?: number | undefined
  /**
   * The peak activity of recent minutes, so that a brief stall does not make the range look cold.
   */
  readonly loadMaxPerSec: number
  /** When the range was created or last split. A merged range keeps the age of its left part. */
  readonly lastChangedMs: number
  /** Absent until the leader has sampled enough requests since the last change. */
  readonly loadSplit?: LoadSplit | undefined
  /** Nodes whose replica lags too far to become leader. */
  readonly behind?: readonly NodeId[]
  /** The start key was set by hand or when the cluster was created. Merges leave it in place. */
  readonly startIsPinned?: boolean
}

/** The bytes that a move of the range sends. */
export function copiedBytes({ bytes, unflushedBytes = 0 }: Pick<ReportedRange, 'bytes' | 'unflushedBytes'>): number {
  return bytes + unflushedBytes
}

/** The space that a replica of the range takes. */
export function diskBytesOf({ bytes, diskBytes = bytes }: Pick<ReportedRange, 'bytes' | 'diskBytes'>): number {
  return diskBytes
}

export interface LoadSplit {
  /** `key` halves the load, gets most of it, or is one that the load is passing. */
  readonly kind: 'key' | 'one-hot-key' | 'moving-keys'
  readonly key: Key
}

export interface PlacementSettings {
  readonly placementEnabled: boolean
  /** The rest of a pause of rebalancing: 0 without one, and infinite if it has no end. */
  readonly pausedForMs: number
  /** A scatter stops the same rules as a pause. */
  readonly isScattering: boolean
  /** Much of the load has only just moved to its ranges, and may move on. No rule follows it yet. */
  readonly isLoadNew: boolean
  /** The desired replication factor; see `effectiveReplicas`. */
  readonly replicas: number
  /** The preferred localities of leaders; see `tryParsePreference`. */
  readonly leadersIn: string
  readonly rangeSplitBytes: number
  /** Neighbours may merge if both are smaller than this. */
  readonly rangeMergeBytes: number
  readonly mergeCooldownMs: number
  /** Only ranges with more activity may split for load. See `activityOf`. */
  readonly splitLoadPerSec: number
  /** Such ranges split until each node can lead a part, even if that does not pay. */
  readonly rangeSplitEagerly: boolean
  /** Merges stop at this number of ranges, including the system range. */
  readonly rangesMin: number
  /** A node's replicas are replaced after it has been unreachable this long. */
  readonly deadAfterMs: number
  /** How long a node must be up before leaderships are balanced onto it. */
  readonly leaderGraceMs: number
  /**
   * How far a node's replicas, data, leaders and load may be from their targets, as a fraction.
   */
  readonly balanceTolerance: number
  /** Smaller differences in load are not worth a move. The unit is one small request. */
  readonly balanceLoadMinPerSec: number
  /** Concurrent snapshots. Limits per node apply to each direction separately. */
  readonly movesPerNodeMax: number
  readonly snapshotBytesPerSecMax: number
  /** A larger snapshot is still allowed if it is the only one. */
  readonly moveBytesPerNodeMax: number
  /** This limit and the next two are for a small cluster. See {@link scaleLimits}. */
  readonly transfersPerNodeMax: number
  readonly splitsMax: number
  /** Includes pairs whose replicas are still being aligned. */
  readonly mergesMax: number
}

/** Adds the rules' own constants to the cluster's settings, most of which keep their names. */
export function placementSettings(settings: ClusterSettings, rangesMin: number): PlacementSettings {
  return {
    ...settings,
    mergeCooldownMs: settings.rangeMergeCooldownMs,
    splitLoadPerSec: settings.rangeSplitLoadPerSec === 0 ? Number.POSITIVE_INFINITY : settings.rangeSplitLoadPerSec,
    deadAfterMs: settings.deadNodeAfterMs,
    rangesMin,
    pausedForMs: 0,
    isScattering: false,
    isLoadNew: false,
    /** A node that has just started needs time to connect and catch up before it leads. */
    leaderGraceMs: 5_000,
    /** A node hardly notices this much, so a nearly idle cluster makes no moves for load. */
    balanceLoadMinPerSec: 100,
    /** Four ranges of the default size, so it binds only for larger ranges or more moves. */
    moveBytesPerNodeMax: 256 << 20,
    /** Transfers copy no data, but each one briefly holds up the writes of its range. */
    transfersPerNodeMax: 16,
    /** Splits copy no data, so this can be far higher than the limit on moves. */
    splitsMax: 16,
    /** Fewer than splits, because a merge is never urgent and may have to move replicas first. */
    mergesMax: 4,
  }
}

/**
 * The ranges of a standalone node share one process, log and LevelDB, so a boundary between them
 * only makes commits dearer. With these limits, every range counts as small and cold: none splits,
 * and all merge. See decision 0021.
 */
export const STANDALONE_LIMITS = {
  rangeSplitBytes: Number.POSITIVE_INFINITY,
  rangeMergeBytes: Number.POSITIVE_INFINITY,
  splitLoadPerSec: Number.POSITIVE_INFINITY,
  balanceLoadMinPerSec: Number.POSITIVE_INFINITY,
} satisfies Partial<PlacementSettings>

/**
 * Raises the limits on concurrent operators with the cluster's size. The limit on replica moves
 * stays fixed per node, because it protects disks and links.
 */
export function scaleLimits({ settings, nodes, ranges }: ClusterState): PlacementSettings {
  const live = Math.max(1, nodes.filter(({ liveness }) => liveness.kind === 'up').length)
  const leaders = new Map<NodeId, number>()
  for (const { leader } of ranges) leaders.set(leader, (leaders.get(leader) ?? 0) + 1)
  const scale = (limit: number, factor: number): number => limit * Math.max(1, Math.floor(factor))
  return {
    ...settings,
    transfersPerNodeMax: scale(settings.transfersPerNodeMax, Math.max(0, ...leaders.values()) / 48),
    splitsMax: scale(settings.splitsMax, live / 2),
    mergesMax: scale(settings.mergesMax, Math.max(live / 2, ranges.length / 256)),
  }
}
