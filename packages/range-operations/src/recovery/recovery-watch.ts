import {
  CordilleraError,
  ignoreCoded,
  type Key,
  type Logger,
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
import type { Replicas } from '@cordillera/replicas'
import { type Calls, defineCall, schema } from '@cordillera/rpc'
import type { ReplicaState, StateStore } from '@cordillera/storage'
import type { RangeFinder } from '../range-finder.js'
import { decodeRecoveries, RECOVERIES_KEY, recoveriesSchema } from './recoveries.js'

/**
 * What a node knows of recoveries that were decided on, and what it does for them: a replica here that goes on goes on, and those
 * of what was given up are silenced at once, whenever they turn up, and destroyed when somebody has what the range has become.
 *
 * Who has a replica of the system range reads it there; everyone passes it on, first of all over a link that has come up, and
 * until it is acknowledged. So a node that comes back hears of it from the oracle's node before it gets a timestamp there:
 * nothing is written in what was given up.
 */
export interface RecoveryWatchDeps {
  readonly replicas: Replicas
  readonly state: StateStore
  readonly calls: Calls
  readonly finder: Pick<RangeFinder, 'findHolder'>
  readonly logger: Logger
  /** Every node of the cluster, as far as is known. */
  nodes(): Iterable<NodeId>
}

const RECOVERIES = defineCall({ name: 'recoveries', request: recoveriesSchema, reply: schema.nothing })

export class RecoveryWatch {
  readonly #deps: RecoveryWatchDeps
  #known: readonly RangeRecovery[] = []
  #readVersion: Version = 0
  /** Up to which recovery others are known to know of them, by its version; since their link came up. */
  readonly #acknowledged = new Map<NodeId, number>()
  readonly #sending = new Set<NodeId>()
  readonly #busy = new Set<ReplicaId>()

  constructor(deps: RecoveryWatchDeps) {
    this.#deps = deps
    deps.calls.handle(RECOVERIES, (recoveries) => this.learn(recoveries))
  }

  /** Every recovery that this node knows of. */
  get known(): readonly RangeRecovery[] {
    return this.#known
  }

  onRound(): void {
    this.#readHere()
    for (const node of this.#deps.nodes()) this.#send(node)
    this.#act()
  }

  onLinkUp(node: NodeId): void {
    this.#acknowledged.delete(node)
    this.#readHere()
    this.#send(node)
  }

  /** All there are, as somebody has read or written them. */
  learn(recoveries: readonly RangeRecovery[]): void {
    if (latestOf(recoveries) <= latestOf(this.#known)) return
    this.#known = recoveries
    this.onRound()
  }

  /** What was committed is the same wherever it is read; here it may be read late. */
  #readHere(): void {
    const { replicas, state, logger } = this.#deps
    const replica = replicas.replica(SYSTEM_RANGE_ID)
    if (replica === undefined || replica.isRestoring) return
    try {
      const row = state.get(RECOVERIES_KEY)
      if (row === undefined || row.version === this.#readVersion) return
      this.#readVersion = row.version
      const recoveries = decodeRecoveries(row.value)
      if (latestOf(recoveries) > latestOf(this.#known)) this.#known = recoveries
    } catch (error) {
      ignoreCoded(error)
      logger.error('recoveries-unread', { detail: String(error) })
    }
  }

  #send(node: NodeId): void {
    const { calls } = this.#deps
    const latest = latestOf(this.#known)
    const isCurrent = (this.#acknowledged.get(node) ?? 0) >= latest
    if (node === calls.self || isCurrent || this.#sending.has(node) || !calls.canReach(node)) return
    this.#sending.add(node)
    calls
      .ask(node, RECOVERIES, this.#known)
      .then(() => this.#acknowledged.set(node, latest), ignoreCoded)
      .finally(() => this.#sending.delete(node))
      .catch((error) => this.#deps.replicas.onFatal(error))
  }

  #act(): void {
    if (this.#known.length === 0) return
    const { replicas } = this.#deps
    const here = [...replicas.replicas()].map(({ state }) => state)
    for (const { state } of replicas.registry.quarantined.values()) here.push(state)
    for (const state of here) {
      if (this.#busy.has(state.replicaId)) continue
      const action = this.#actionFor(state)
      if (action === undefined) continue
      this.#busy.add(state.replicaId)
      action.catch((error) => this.#onError(error)).finally(() => this.#busy.delete(state.replicaId))
    }
  }

  #actionFor(state: ReplicaState): Promise<unknown> | undefined {
    const { replicas, logger } = this.#deps
    const { replicaId, descriptor } = state
    const { rangeId } = descriptor
    const by = abandonedBy(replicaId, descriptor, this.#known)
    if (by !== undefined) {
      const replica = replicas.replica(rangeId)
      if (replica?.state === state) {
        logger.warn('replica-given-up', { rangeId, replicaId, version: descriptor.epoch.version, by: by.version })
        replicas.quarantine.giveUp(replica)
      }
      return this.#collect(state, by)
    }
    const recovery = this.#known.findLast((one) => isSurvivor(replicaId, descriptor, one))
    return recovery && replicas.lifecycle.recover(state, recovery)
  }

  async #collect(state: ReplicaState, by: RangeRecovery): Promise<void> {
    if (await this.#isReplaced(state.descriptor, by)) await this.#deps.replicas.lifecycle.destroy(state)
  }

  /**
   * Whether each of its keys is in a later range. Until then this may be the last that is left of some of them: of what the range that
   * was recovered has become, or of a neighbour that those that were lost had merged it with. What they had made is kept until all of its
   * keys were recovered: a neighbour that went on without knowing of the merge is no successor of it, whatever its version has become.
   */
  async #isReplaced({ start, end, epoch }: Descriptor, { from }: RangeRecovery): Promise<boolean> {
    const least = epoch.version > from ? recoveredVersion(epoch.version, []) : epoch.version + 1
    for (let key: Key | null = start; key !== null && (end === null || key < end); ) {
      const holder: Descriptor | undefined = await this.#deps.finder.findHolder(key)
      if (holder === undefined || holder.epoch.version < least) return false
      // Keep this replica: if the only copy of the system range is lost too, another recovery can
      // continue from it.
      if (holder.rangeId === SYSTEM_RANGE_ID && holder.replicas.length === 1) return false
      key = holder.end
    }
    return true
  }

  /** What the disk refuses stops the store by itself. */
  #onError(error: unknown): void {
    if (error instanceof CordilleraError) this.#deps.logger.debug('recovery-failed', { detail: String(error) })
    else this.#deps.replicas.onFatal(error)
  }
}

/** Each is of a higher version than all before. */
function latestOf(recoveries: readonly RangeRecovery[]): number {
  return recoveries.reduce((latest, { version }) => Math.max(latest, version), 0)
}
