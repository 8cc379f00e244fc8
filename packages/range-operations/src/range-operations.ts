import type { Clock, Logger, NodeId, Random, RangeId, ReplicaId, Version } from '@cordillera/base'
import type { Replicas } from '@cordillera/replicas'
import type { Router } from '@cordillera/router'
import { IdAllocator, SystemTable } from '@cordillera/router'
import type { Calls } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import type { SnapshotSource } from '@cordillera/timestamps'
import { AbandonedTransactions } from './abandoned-transactions.js'
import { ExpiredEntries } from './expired-entries.js'
import { LeaderCalls } from './leader-calls.js'
import { RangeFinder } from './range-finder.js'
import { RangeMerging } from './range-merging.js'
import { RangeScrub } from './range-scrub.js'
import { RangeSplitting } from './range-splitting.js'
import { RangeRecovering } from './recovery/range-recovering.js'
import { RecoveriesTable } from './recovery/recoveries.js'
import { RecoveryWatch } from './recovery/recovery-watch.js'
import { SystemRecovering } from './recovery/system-recovering.js'
import { ReplicaReplacement } from './replica-replacement.js'
import { ReplicaResizing } from './replica-resizing.js'
import { ReplicaUpkeep } from './replica-upkeep.js'
import { OwnSpans, StoredSpans } from './stored-spans.js'

export interface RangeOperationsDeps {
  readonly nodeId: NodeId
  /** The lowest ids that the founding of the cluster left unused. */
  readonly firstRangeId: RangeId
  readonly firstReplicaId: ReplicaId
  readonly calls: Calls
  readonly replicas: Replicas
  readonly state: StateStore
  readonly router: Router
  readonly snapshots: SnapshotSource
  /** See `NodeConfig.scrubMs`. */
  readonly scrubMs: number
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  /** Every node of the cluster, as far as is known. */
  nodes(): Iterable<NodeId>
  /** The newest timestamp that this node knows to have been given out. */
  newestTimestamp(): Version
}

/** Builds everything on a node that finds, changes, repairs or cleans ranges. */
export class RangeOperations {
  readonly finder: RangeFinder
  readonly leaders: LeaderCalls
  readonly rangeIds: IdAllocator
  readonly mergeAttempts: IdAllocator
  readonly splitting: RangeSplitting
  readonly merging: RangeMerging
  readonly replacement: ReplicaReplacement
  readonly resizing: ReplicaResizing
  readonly recoveryWatch: RecoveryWatch
  readonly recovering: RangeRecovering
  readonly systemRecovering: SystemRecovering
  readonly scrub: RangeScrub
  readonly spans: StoredSpans
  readonly #background: readonly { onRound(): void }[]

  constructor(deps: RangeOperationsDeps) {
    const { router, clock } = deps
    const allocator = (name: string, first: number) => new IdAllocator({ router, clock, name, first })
    this.rangeIds = allocator('range', deps.firstRangeId)
    this.mergeAttempts = allocator('merge', 1)
    const replicaIds = allocator('replica', deps.firstReplicaId)

    this.finder = new RangeFinder(deps)
    this.leaders = new LeaderCalls({ ...deps, finder: this.finder })
    const shared = { ...deps, finder: this.finder, leaders: this.leaders, replicaIds }
    this.splitting = new RangeSplitting(shared)
    this.merging = new RangeMerging(shared)
    this.replacement = new ReplicaReplacement(shared)
    this.resizing = new ReplicaResizing(shared)
    this.scrub = new RangeScrub(shared)
    this.spans = new StoredSpans(deps)
    new OwnSpans(deps)

    const table = new RecoveriesTable(new SystemTable({ router, clock }))
    this.recoveryWatch = new RecoveryWatch(shared)
    this.recovering = new RangeRecovering({ ...shared, table, watch: this.recoveryWatch })
    this.systemRecovering = new SystemRecovering({ ...deps, recovering: this.recovering, watch: this.recoveryWatch })

    this.#background = [
      this.recoveryWatch,
      new ReplicaUpkeep({ ...shared, replacement: this.replacement }),
      this.merging,
      this.scrub,
      new AbandonedTransactions(deps),
      new ExpiredEntries(deps),
    ]
  }

  /** Runs the background jobs. Call it about once a second. */
  onRound(): void {
    for (const job of this.#background) job.onRound()
  }
}
