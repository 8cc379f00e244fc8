import type { JoinStatus } from '@cordillera/api'
import type { Clock, Logger, NodeId, Random, Release, RequestCounter } from '@cordillera/base'
import type { NodeContext } from '@cordillera/range-operations'
import type { Authenticator } from '@cordillera/ranges'
import type { MultiRaftLimits, ReplicaObserver } from '@cordillera/replicas'
import type { RouterOptions } from '@cordillera/router'
import type { Transport } from '@cordillera/rpc'
import type { Disk, StateEngine, StateStoreOptions, SyncSample } from '@cordillera/storage'
import type { LastFailure, MemoryReport, SecurityReport } from './health-stats/health-stats-report.js'
import type { RepairedPart } from './store/repair-marks.js'

export interface NodeConfig {
  /** `host:port` at which other nodes reach this one. */
  readonly peerAddress: string
  /** `host:port` of the HTTP API, or empty without HTTP. */
  readonly httpAddress: string
  /** `host:port` of the etcd API, if the node serves it. */
  readonly etcdAddress?: string | undefined
  readonly bootstrap: BootstrapConfig
  /** Failure domains, outermost first: `region=a,zone=b`. */
  readonly locality: string
  /** Replaces the stored weight of the node's machine. If it is unset, that weight stays. */
  readonly weight?: number | undefined
  /** Only for the later processes of a machine: the id of its first node, and its cores. */
  readonly sibling?: { readonly machine: NodeId; readonly cores: number } | undefined
  /** Lets clients use the system range. Only for clients that can write the node's files. */
  readonly trustsClients?: boolean
  /** Replaces the time after which a silent link is dropped and a request is sent again. */
  readonly timeouts?: { readonly silentMs: number }
  /**
   * Slows the routine timers down while there is nothing to do (see `IdleTimers`). Only for a node
   * that never has peers, and whose clients have `timeouts` of many seconds.
   */
  readonly hasIdleMode?: boolean | undefined
  /**
   * Acknowledges users' writes once the operating system has them, and syncs them a little later.
   * Only for a node that never has peers.
   */
  readonly skipsSyncs?: boolean | undefined
  readonly replicas: MultiRaftLimits
  /** The approximate interval between two scrubs of a range. */
  readonly scrubMs: number
  readonly log: {
    readonly segmentBytes: number
    readonly smallSegmentBytes?: number
    readonly grownSegmentBytes?: number
    readonly logBytesMax?: number
    readonly cacheBytesMax?: number
    readonly prepareAfterMs?: number
  }
  /** A batch of the log that was durable before this start. */
  readonly knownBatch?: number
  /** The node refuses to start until this repair has been repeated. */
  readonly unfinishedRepair?: RepairedPart | undefined
  /** For `doctor`. */
  readonly lastFailure?: LastFailure | undefined
  readonly state?: Pick<StateStoreOptions, 'flushPartBytesMax' | 'memoryBytesMax' | 'rowCacheBudget'>
  /** The data that may wait for the links to all other nodes. */
  readonly backlogBytesMax?: number | undefined
  readonly router?: Pick<RouterOptions, 'limits' | 'budget'>
  readonly release: Release
  /** How long the way back stays open after the last node was upgraded. Default: 24 hours. */
  readonly finalizeAfterMs?: number | undefined
}

/** What to do with an empty directory. Later starts only use `addresses`, to find members. */
export type BootstrapConfig =
  | {
      readonly kind: 'init'
      readonly nodes: number
      readonly ranges: number
      readonly evidence: BootstrapEvidence
      /** How long to wait for a probe from a former cluster before bootstrapping a new one. */
      readonly listenMs: number
      readonly addresses: readonly string[]
    }
  | { readonly kind: 'join'; readonly addresses: readonly string[] }
  | { readonly kind: 'none' }

/**
 * A bootstrap node cannot tell whether it is new or has lost its disk, so it may require evidence.
 *
 * - `others`: another node has asked to join, and all addresses known to either are empty nodes.
 * - `list`: the same, for a bootstrap node that was chosen as the first entry of a shared `--join`
 *   list.
 */
export type BootstrapEvidence = 'none' | 'others' | 'list'

/** Everything outside the node. The simulator passes in virtual implementations. */
export interface NodePlatform {
  /** How many lines the logger could not write. */
  readonly logLinesDropped?: () => number
  readonly clock: Clock
  readonly random: Random
  /** The total time that the event loop has worked, or that the process has used its CPU limit. */
  readonly busyMs: () => number
  /** Starts a hash. It is passed in so that only a scrub loads its code. */
  readonly sha256: NodeContext['sha256']
  /** Holds the identity and other small files. */
  readonly identityDisk: Disk
  /** Holds the segments of the Raft log, and staged snapshots. */
  readonly logDisk: Disk
  /**
   * Opens the state database. Rejects with `STATE_DAMAGED` if it is damaged, or missing from a
   * directory with an identity. `replace` sets it aside, even if open, and creates an empty one.
   */
  readonly openEngine: (how: { readonly replace: boolean }) => Promise<StateEngine>
  readonly transport: Transport
  readonly logger: Logger
  readonly observer?: NodeObserver
  /** Set if clients must log in. The node keeps it up to date. */
  readonly authenticator?: Authenticator | undefined
  /** A standalone database has none. */
  readonly diagnostics?: Diagnostics
  /** Only a node that serves `/metrics` counts its requests. */
  readonly requests?: RequestCounter
  /** For `doctor` and the metrics. */
  readonly security?: () => SecurityReport
  readonly memory?: () => MemoryReport
}

/** The records of the process, for debug bundles and charts. All strings are JSON. */
export interface Diagnostics {
  history(): string
  /** A `MetricHistory`. Without `names`, it lists the names. */
  metrics(names: readonly string[] | null, sinceMs: number): string
  profile(durationMs: number): Promise<string>
}

/** These callbacks must return quickly and must not throw. */
export interface NodeObserver {
  onLogSync?(sample: SyncSample): void
  /** Gets each batch of the log whose entries have become durable, before they are acknowledged. */
  readonly onEntriesDurable?: (batch: number) => void
  /** Reports why the node has not joined a cluster yet. */
  onWaiting?(status: JoinStatus): void
  readonly replicas?: ReplicaObserver
}

/** True for the node of a plain `open()`. No other node can reach it. */
export function isStandalone({ peerAddress }: Pick<NodeConfig, 'peerAddress'>): boolean {
  return peerAddress === ''
}
