import {
  CordilleraError,
  ignoreCoded,
  isPromise,
  type Key,
  logInternalError,
  type NodeId,
  type ReplicaId,
  type Version,
} from '@cordillera/base'
import {
  abandonedBy,
  type Descriptor,
  isSurvivor,
  type RangeRecovery,
  recoveredVersion,
  SYSTEM_RANGE_ID,
} from '@cordillera/ranges'
import { defineRpc, schema } from '@cordillera/rpc'
import type { ReplicaState } from '@cordillera/storage'
import { PerKeyTryLock } from '../per-key-try-lock.js'
import type { OperationDeps } from '../range-leader-rpcs.js'
import { decodeRecoveries, RECOVERIES_KEY, recoveriesSchema } from './recoveries.js'

const RECOVERIES = defineRpc({ name: 'recoveries', request: recoveriesSchema, reply: schema.nothing })

/**
 * Spreads recovery decisions and applies them to local replicas. The survivor takes over. Abandoned
 * replicas are quarantined at once, and destroyed when newer ranges hold their keys.
 *
 * Decisions are sent first on every new link, and repeated until acknowledged. A returning node
 * thus hears them from the oracle's node before it gets a timestamp, so it cannot write to an
 * abandoned range.
 */
export class RecoveryDecisionApplier {
  readonly #deps: OperationDeps
  #known: readonly RangeRecovery[] = []
  #readVersion: Version = 0
  /** The newest recovery version that each peer has acknowledged since its link came up. */
  readonly #acknowledged = new Map<NodeId, number>()
  readonly #sending = new PerKeyTryLock<NodeId>()
  readonly #busy = new PerKeyTryLock<ReplicaId>()
  /** The list that was found not to affect a replica. It may have thousands of decisions. */
  readonly #unaffectedBy = new WeakMap<Descriptor, readonly RangeRecovery[]>()

  constructor(deps: OperationDeps) {
    this.#deps = deps
    deps.rpc.handle(RECOVERIES, (recoveries) => this.learn(recoveries))
  }

  get known(): readonly RangeRecovery[] {
    return this.#known
  }

  onRound(): void {
    void this.#readLocalRow({ mayBlock: false })
    for (const node of this.#deps.nodes()) this.#send(node)
    this.#applyToReplicas()
  }

  onLinkUp(node: NodeId): void {
    this.#acknowledged.delete(node)
    // The decisions must be the link's first message, so this read cannot be put off.
    void this.#readLocalRow({ mayBlock: true })
    this.#send(node)
  }

  /** `recoveries` must be a complete list. */
  learn(recoveries: readonly RangeRecovery[]): void {
    if (latestOf(recoveries) <= latestOf(this.#known)) return
    this.#known = recoveries
    this.onRound()
  }

  /** The local replica may lag, but it only holds committed decisions. */
  async #readLocalRow({ mayBlock }: { readonly mayBlock: boolean }): Promise<void> {
    const { replicas, stateStore, logger } = this.#deps
    const replica = replicas.replica(SYSTEM_RANGE_ID)
    if (replica === undefined || replica.isRestoring) return
    try {
      const found = mayBlock ? stateStore.get(RECOVERIES_KEY) : stateStore.read(RECOVERIES_KEY)
      const row = isPromise(found) ? await found : found
      if (row === undefined || row.version === this.#readVersion) return
      this.#readVersion = row.version
      const recoveries = decodeRecoveries(row.value)
      if (latestOf(recoveries) > latestOf(this.#known)) this.#known = recoveries
    } catch (error) {
      if (!replica.isClosed) logger.error('recoveries-not-read', { detail: String(error) })
    }
  }

  #send(node: NodeId): void {
    const { rpc, logger } = this.#deps
    const latest = latestOf(this.#known)
    const isCurrent = (this.#acknowledged.get(node) ?? 0) >= latest
    if (node === rpc.self || isCurrent || !rpc.canReach(node)) return
    const send = () => rpc.call(node, RECOVERIES, this.#known).then(() => this.#acknowledged.set(node, latest))
    this.#sending
      .run(node, () => send().catch(ignoreCoded))
      .catch((error) => logInternalError(logger, error, { task: 'send-recoveries' }))
  }

  #applyToReplicas(): void {
    if (this.#known.length === 0) return
    const { replicas } = this.#deps
    const here = [...replicas.replicas()].map(({ state }) => state)
    for (const { state } of replicas.registry.quarantined.values()) here.push(state)
    for (const state of here) {
      if (this.#busy.has(state.replicaId) || this.#unaffectedBy.get(state.descriptor) === this.#known) continue
      const action = this.#tryStartAction(state)?.catch((error) => this.#onError(error))
      if (action === undefined) this.#unaffectedBy.set(state.descriptor, this.#known)
      else void this.#busy.run(state.replicaId, () => action)
    }
  }

  #tryStartAction(state: ReplicaState): Promise<unknown> | undefined {
    const { replicas, logger } = this.#deps
    const { replicaId, descriptor } = state
    const { rangeId } = descriptor
    const by = abandonedBy(replicaId, descriptor, this.#known)
    if (by !== undefined) {
      const replica = replicas.replica(rangeId)
      if (replica?.state === state) {
        logger.warn('replica-abandoned', { rangeId, replicaId, version: descriptor.epoch.version, by: by.version })
        replicas.quarantine.giveUp(replica)
      }
      return this.#destroyIfReplaced(state, by)
    }
    const recovery = this.#known.findLast((one) => isSurvivor(replicaId, descriptor, one))
    return recovery && replicas.lifecycle.recover(state, recovery)
  }

  async #destroyIfReplaced(state: ReplicaState, by: RangeRecovery): Promise<void> {
    if (await this.#isReplaced(state.descriptor, by)) await this.#deps.replicas.lifecycle.destroy(state)
  }

  /**
   * True if newer ranges hold all of the replica's keys. Until then it may be the last copy of
   * some.
   *
   * A range that the lost majority created yields only to recovered ranges. A neighbour that missed
   * the merge lacks the later writes, however often it has split since.
   */
  async #isReplaced({ start, end, epoch }: Descriptor, { from }: RangeRecovery): Promise<boolean> {
    const least = epoch.version > from ? recoveredVersion(epoch.version, []) : epoch.version + 1
    for (let key: Key | null = start; key !== null && (end === null || key < end);) {
      const holder: Descriptor | undefined = await this.#deps.finder.findHolder(key)
      if (holder === undefined || holder.epoch.version < least) return false
      // Keep this replica: if the only copy of the system range is lost too, another recovery can
      // continue from it.
      if (holder.rangeId === SYSTEM_RANGE_ID && holder.replicas.length === 1) return false
      key = holder.end
    }
    return true
  }

  /** Coded errors are retried in a later round. A bug may have left a replica half replaced. */
  #onError(error: unknown): void {
    if (error instanceof CordilleraError) this.#deps.logger.debug('recovery-failed', { detail: String(error) })
    else this.#deps.replicas.onFatal(error)
  }
}

function latestOf(recoveries: readonly RangeRecovery[]): number {
  return recoveries.reduce((latest, { version }) => Math.max(latest, version), 0)
}
