import { type Clock, SingleFlight, sleep, unavailable } from '@cordillera/base'
import { type RangeRecovery, recoveredVersion, SYSTEM_RANGE_ID, VERSIONS_PER_RECOVERY } from '@cordillera/ranges'
import type { FirstWrite, LogTail } from '@cordillera/replicas'
import { defineRpc, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { NodeContext } from '../node-context.js'
import type { LossOfQuorumRecovery, PossibleRecovery } from './loss-of-quorum-recovery.js'
import { decideRecovery, recoveriesSchema } from './recoveries.js'
import type { RecoveryDecisionApplier } from './recovery-decision-applier.js'
import { idMargin, rowsAfterRecovery, type StoreHighWaterMarks, valuesIn, writeOf } from './system-rows.js'

export interface SystemRangeRecoveryDeps extends NodeContext {
  readonly lossOfQuorum: LossOfQuorumRecovery
  readonly applier: RecoveryDecisionApplier
}

/** Longer than a restart, because a restarting majority needs no recovery. */
const GRACE_MS = 10_000

/** Takes the survivor's fingerprint to its node. The reply is the new version of the range. */
const RECOVER = defineRpc({
  name: 'recover-system',
  request: v.string(),
  reply: schema.id,
  timeoutMs: GRACE_MS + 20_000,
})

const SEEN = defineRpc({
  name: 'seen',
  request: v.null(),
  reply: v.object({
    timestamp: schema.count,
    rangeId: schema.count,
    replicaId: schema.count,
    nodeId: schema.count,
    recoveries: recoveriesSchema,
  }),
  timeoutMs: 5_000,
})

/**
 * Recovers the system range, which cannot record the decision itself without a majority. Instead,
 * the survivor's node writes it into the log of the new group. See
 * decisions/0002-recovery-of-the-system-range.md.
 */
export class SystemRangeRecovery {
  readonly #deps: SystemRangeRecoveryDeps
  readonly #running = new SingleFlight<number>()

  constructor(deps: SystemRangeRecoveryDeps) {
    this.#deps = deps
    deps.rpc.handle(RECOVER, (fingerprint) => this.#running.run(() => this.#recoverHere(fingerprint)))
    deps.rpc.handle(SEEN, () => this.#seenHere())
  }

  /**
   * Resolves to the range's new version once the survivor has taken over. Rejects like {@link
   * assess}. Retry after `UNAVAILABLE` or `OUTCOME_UNKNOWN`.
   */
  async recover(confirmed?: string): Promise<number> {
    const { survivor, fingerprint } = await this.assess(confirmed)
    return this.#deps.rpc.call(survivor.nodeId, RECOVER, fingerprint)
  }

  /** Describes the possible loss. Rejects like {@link LossOfQuorumRecovery.assess}. */
  async assess(fingerprint?: string): Promise<PossibleRecovery> {
    const { poll, ...possible } = await this.#deps.lossOfQuorum.survivorOf(SYSTEM_RANGE_ID, fingerprint)
    const silent = [...poll.reachable].filter((nodeId) => !poll.answered.has(nodeId))
    if (silent.length > 0) throw unavailable(`node ${silent.join(', ')} can be reached but did not answer; try again`)
    return { ...possible, detail: `${possible.detail} ${LOSS}` }
  }

  async #recoverHere(fingerprint: string): Promise<number> {
    const { nodeId: self, clock, replicas, stateStore: store, logger, applier } = this.#deps
    await this.assess(fingerprint)
    await sleep(clock, GRACE_MS)
    const seen = await this.#seen()
    const { survivor } = await this.assess(fingerprint)
    const { replicaId, descriptor } = survivor
    const state = store.replicas.get(replicaId)
    if (survivor.nodeId !== self || state === undefined) {
      throw unavailable('the survivor of the system range has changed; try again')
    }
    const known = seen.flatMap((one) => one.recoveries)
    const version = Math.max(recoveredVersion(descriptor.epoch.version, known), versionOfNow(clock))
    const successor = highest(seen.map((one) => one.replicaId)) + idMargin(self)
    const recovery = decideRecovery(survivor, { successor, version }, known)
    let recoveries: readonly RangeRecovery[] = []
    logger.warn('system-range-recovering', { replicaId, successor, version })
    const write = (tail: LogTail): FirstWrite => {
      const [here, ...others] = seen
      const all = [{ ...here!, timestamp: Math.max(here!.timestamp, tail.newest) }, ...others]
      const rows = rowsAfterRecovery(valuesIn(store, tail), all, recovery)
      recoveries = rows.recoveries
      return writeOf(rows, version)
    }
    if (!(await replicas.lifecycle.recover(state, recovery, write))) {
      throw unavailable('the system range has not applied all committed entries yet; try again')
    }
    applier.learn(recoveries)
    return version
  }

  /** Asks every reachable store for the highest timestamp and ids that it has seen. */
  async #seen(): Promise<StoreHighWaterMarks[]> {
    const { rpc, nodes } = this.#deps
    const reachable = [...new Set([rpc.self, ...nodes()])].filter((node) => rpc.canReach(node))
    return Promise.all(reachable.map((node) => rpc.call(node, SEEN, null)))
  }

  #seenHere(): StoreHighWaterMarks {
    const { replicas, stateStore, nodes, router, newestTimestamp, applier } = this.#deps
    const descriptors = [...router.descriptors(), ...replicas.descriptors()]
    const members = descriptors.flatMap((descriptor) => descriptor.replicas)
    const used = [...replicas.replicas()].map((replica) => replica.newestTimestamp)
    // Only the dedup tables remember timestamps from before the last restart.
    for (const { metadata } of stateStore.replicas.values()) used.push(metadata.dedupTable.newestUse)
    return {
      timestamp: highest([newestTimestamp(), stateStore.safePoint.highest, ...used]),
      rangeId: highest(descriptors.map(({ rangeId }) => rangeId)),
      replicaId: highest([...members.map(({ replicaId }) => replicaId), ...stateStore.replicas.keys()]),
      nodeId: highest([...nodes(), ...members.map(({ nodeId }) => nodeId)]),
      recoveries: applier.known,
    }
  }
}

const LOSS =
  'This is the system range. The latest changes of settings, operators and registrations may be lost. Other ranges can be recovered only after it. Continue only if the unreachable nodes are gone for good. If most of them still run, there are two clusters until they meet, and the changes of the other side are then lost.'

/**
 * Uses the wall clock, so that a later recovery wins over an earlier one that it never heard of.
 */
function versionOfNow(clock: Clock): number {
  return Math.floor(clock.wallMs() / 1_000) * VERSIONS_PER_RECOVERY
}

/** There may be too many numbers to spread into `Math.max`. */
function highest(numbers: readonly number[]): number {
  return numbers.reduce((most, one) => Math.max(most, one), 0)
}
