import { unavailable } from '@cordillera/base'
import { IdAllocator, SystemTable } from '@cordillera/router'
import { AbandonedTransactions } from './abandoned-transactions.js'
import { ExpiredEntries } from './expired-entries.js'
import { LeaderCalls } from './leader-calls.js'
import type { NodeContext } from './node-context.js'
import { RangeFinder } from './range-finder.js'
import { RangeMerging } from './range-merging.js'
import { RangeScrub } from './range-scrub.js'
import { RangeSplitting } from './range-splitting.js'
import type { buildRecovery, RecoveryOperations } from './recovery/build-recovery.js'
import type { RangeRecoveringDeps } from './recovery/range-recovering.js'
import { RecoveryMonitor } from './recovery/recovery-monitor.js'
import { ReplicaChanges } from './replica-changes.js'
import { shareReplicaIds } from './replica-ids.js'
import { ReplicaUpkeep } from './replica-upkeep.js'
import { RunCleaning } from './run-cleaning.js'
import { LocalSpans, StoredSpans } from './stored-spans.js'

/** Builds everything on a node that finds, changes, repairs or cleans ranges. */
export class RangeOperations {
  readonly finder: RangeFinder
  readonly leaders: LeaderCalls
  readonly rangeIds: IdAllocator
  readonly mergeAttempts: IdAllocator
  readonly splitting: RangeSplitting
  readonly merging: RangeMerging
  readonly replicaChanges: ReplicaChanges
  readonly recoveryMonitor: RecoveryMonitor
  readonly scrub: RangeScrub
  readonly spans: StoredSpans
  readonly cleaning: RunCleaning
  readonly #background: readonly { onRound(): void }[]
  readonly #recoveryDeps: RangeRecoveringDeps
  #recovery: RecoveryOperations | undefined

  constructor(deps: NodeContext) {
    const { router, clock } = deps
    const allocator = (name: string, first: number) => new IdAllocator({ router, clock, name, first })
    this.rangeIds = allocator('range', deps.firstRangeId)
    this.mergeAttempts = allocator('merge', 1)

    this.finder = new RangeFinder(deps)
    this.leaders = new LeaderCalls({ ...deps, finder: this.finder })
    const replicaIds = shareReplicaIds(allocator('replica', deps.firstReplicaId), deps.calls, this.finder)
    const shared = { ...deps, finder: this.finder, leaders: this.leaders, replicaIds }
    this.splitting = new RangeSplitting(shared)
    this.merging = new RangeMerging(shared)
    this.replicaChanges = new ReplicaChanges(shared)
    this.scrub = new RangeScrub(shared)
    this.spans = new StoredSpans(deps)
    const abandoned = new AbandonedTransactions(deps)
    const expired = new ExpiredEntries(deps)
    new LocalSpans({ ...deps, expired })
    this.cleaning = new RunCleaning({ ...deps, abandoned, expired })

    const table = new SystemTable({ router, clock })
    this.recoveryMonitor = new RecoveryMonitor(shared)
    this.#recoveryDeps = { ...shared, table, monitor: this.recoveryMonitor }

    this.#background = [
      this.recoveryMonitor,
      new ReplicaUpkeep({ ...shared, replicaChanges: this.replicaChanges }),
      this.merging,
      this.scrub,
      abandoned,
      expired,
    ]
  }

  /** A standalone database has no majority to lose. It never calls this, nor loads that code. */
  enableRecovery(build: typeof buildRecovery): void {
    this.#recovery = build(this.#recoveryDeps)
  }

  get recovery(): RecoveryOperations {
    if (this.#recovery === undefined) throw unavailable('a standalone database cannot recover ranges')
    return this.#recovery
  }

  /** Runs the background jobs. Call it about once a second. */
  onRound(): void {
    for (const job of this.#background) job.onRound()
  }
}
