import { CordilleraError, type NodeId, unavailable } from '@cordillera/base'
import { IdAllocator, SystemTable } from '@cordillera/router'
import { AbandonedTransactionResolver } from './abandoned-transaction-resolver.js'
import { ExpiredKeyDeleter } from './expired-key-deleter.js'
import type { NodeContext } from './node-context.js'
import { RangeFinder } from './range-finder.js'
import { RangeLeaderRpcs } from './range-leader-rpcs.js'
import { RangeMerger } from './range-merger.js'
import { RangeScrubber } from './range-scrubber.js'
import { RangeSplitter } from './range-splitter.js'
import type { buildRecovery, RecoveryOperations } from './recovery/build-recovery.js'
import type { LossOfQuorumRecoveryDeps } from './recovery/loss-of-quorum-recovery.js'
import { RecoveryDecisionApplier } from './recovery/recovery-decision-applier.js'
import { ReplicaChanger } from './replica-changer.js'
import { ReplicaGcAndRepair } from './replica-gc-and-repair.js'
import { shareReplicaIds } from './replica-ids.js'
import { ShutdownCleaner } from './shutdown-cleaner.js'
import { SpanAdminClient, SpanAdminHandler } from './span-admin.js'

/** Builds everything on a node that finds, changes, repairs or cleans ranges. */
export class RangeOperations {
  readonly finder: RangeFinder
  readonly leaders: RangeLeaderRpcs
  readonly rangeIds: IdAllocator
  readonly mergeAttempts: IdAllocator
  readonly splitter: RangeSplitter
  readonly merger: RangeMerger
  readonly replicaChanger: ReplicaChanger
  readonly recoveryApplier: RecoveryDecisionApplier
  readonly scrubber: RangeScrubber
  readonly spans: SpanAdminClient
  readonly shutdownCleaner: ShutdownCleaner
  readonly #background: readonly { onRound(): void }[]
  readonly #recoveryDeps: LossOfQuorumRecoveryDeps
  #recovery: RecoveryOperations | undefined

  constructor(deps: NodeContext) {
    const { router, clock } = deps
    const allocator = (name: string, first: number) => new IdAllocator({ router, clock, name, first })
    this.rangeIds = allocator('range', deps.firstRangeId)
    this.mergeAttempts = allocator('merge', 1)

    this.finder = new RangeFinder(deps)
    this.leaders = new RangeLeaderRpcs({ ...deps, finder: this.finder })
    const replicaIds = shareReplicaIds(allocator('replica', deps.firstReplicaId), deps.rpc, this.finder)
    const shared = { ...deps, finder: this.finder, leaders: this.leaders, replicaIds }
    this.splitter = new RangeSplitter(shared)
    this.merger = new RangeMerger(shared)
    this.replicaChanger = new ReplicaChanger(shared)
    this.scrubber = new RangeScrubber(shared)
    const nodes = (): Iterable<NodeId> => {
      // On a stopped node, the calls on spans would otherwise go on trying until their deadlines.
      if (this.leaders.isClosed) throw new CordilleraError('CLOSED')
      return deps.nodes()
    }
    this.spans = new SpanAdminClient({ ...deps, nodes })
    const abandoned = new AbandonedTransactionResolver(deps)
    const expired = new ExpiredKeyDeleter(deps)
    new SpanAdminHandler({ ...deps, expired })
    this.shutdownCleaner = new ShutdownCleaner({ ...deps, abandoned, expired })

    const table = new SystemTable({ router, clock })
    this.recoveryApplier = new RecoveryDecisionApplier(shared)
    this.#recoveryDeps = { ...shared, table, applier: this.recoveryApplier }

    this.#background = [
      this.recoveryApplier,
      new ReplicaGcAndRepair({ ...shared, replicaChanger: this.replicaChanger }),
      this.merger,
      this.scrubber,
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
