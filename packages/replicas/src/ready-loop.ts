import type { RangeId } from '@cordillera/base'
import type { Ready } from '@cordillera/raft-core'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { AwakeGroupTicker } from './awake-group-ticker.js'
import type { StoreContext } from './context.js'
import { isSoleVoter } from './open-raft-group.js'
import type { Replica } from './replica.js'

/** Keeps turns short enough for peers to hear from this node in between. */
const TURN_REPLICAS_MAX = 512

/**
 * Processes replicas in turns. A turn visits each dirty replica once and makes all their appends
 * durable with one sync of the shared log. Votes and acknowledgements follow the sync, in order. A
 * replica that throws does not affect the others. A failed sync stops the store.
 */
export class ReadyLoop {
  readonly awake: AwakeGroupTicker
  /** The ranges whose replicas were dirty or have closed. Undefined until {@link takeTouched}. */
  touched: Set<RangeId> | undefined
  readonly #shared: StoreContext
  /** The replicas with `dirty`, each once. A turn is scheduled whenever this is not empty. */
  #dirty: Replica[] = []
  /** Alternating replicas and readies that wait for this turn's sync. */
  #syncing: (Replica | Ready)[] = []
  /** False if this turn's appends only have to reach the operating system. */
  #mustSync = false
  #isScheduled = false

  constructor(shared: StoreContext) {
    this.#shared = shared
    this.awake = new AwakeGroupTicker(shared)
  }

  get isBehind(): boolean {
    return this.#dirty.length > TURN_REPLICAS_MAX
  }

  add(replica: Replica): void {
    if (!replica.core.quiescent) this.awake.replicas.add(replica)
    if (replica.dirty) return
    replica.dirty = true
    this.#dirty.push(replica)
    this.touched?.add(replica.descriptor.rangeId)
    if (!this.#isScheduled) this.#schedule()
  }

  /** A replica that still waits for its turn may change again without another {@link add}. */
  takeTouched(): Set<RangeId> | undefined {
    const { touched } = this
    this.touched = new Set(this.#dirty.map(({ descriptor }) => descriptor.rangeId))
    return touched
  }

  needSync(replica: Replica, ready: Ready): void {
    this.#syncing.push(replica, ready)
    // If the oracle's bound were lost, versions could repeat.
    this.#mustSync ||=
      !this.#shared.skipsSyncs || replica.descriptor.rangeId === SYSTEM_RANGE_ID || !isSoleVoter(replica)
  }

  /**
   * Runs the next turn right after the current callback, unless one is scheduled already. The caller
   * must have waited for a turn of the event loop itself. Otherwise writes of separate callbacks
   * would not share a sync, and a loop of writes to memory would starve timers and I/O.
   */
  async expedite(): Promise<void> {
    if (this.#isScheduled) return
    this.#isScheduled = true
    await undefined
    try {
      this.#turn()
    } catch (error) {
      this.#shared.onFatal(error)
    }
  }

  #schedule(): void {
    this.#isScheduled = true
    this.#shared.clock.defer(() => this.#turn())
  }

  #turn(): void {
    this.#isScheduled = false
    if (this.#shared.phase === 'closed') return
    const dirty = this.#dirty
    this.#dirty = dirty.splice(TURN_REPLICAS_MAX)
    if (this.#dirty.length > 0) this.#schedule()
    for (const replica of dirty) {
      replica.dirty = false
      try {
        replica.process()
      } catch (error) {
        replica.onFailed(error)
      }
    }
    this.#shared.confirmer.send()
    if (this.#syncing.length > 0) this.#flush()
  }

  #flush(): void {
    const syncing = this.#syncing
    this.#syncing = []
    const { log, onFatal } = this.#shared
    const flushed = this.#mustSync ? log.flush() : log.flushUnsynced()
    this.#mustSync = false
    flushed.then(() => this.#onFlushed(syncing), onFatal)
  }

  #onFlushed(syncing: (Replica | Ready)[]): void {
    if (this.#shared.phase === 'closed') return
    // A sole voter commits with this sync, and has no messages to wait for.
    const turnsAtOnce = !this.#isScheduled && isSoleVoter(syncing[0] as Replica)
    if (turnsAtOnce) this.#isScheduled = true
    for (let i = 0; i < syncing.length; i += 2) {
      const replica = syncing[i] as Replica
      try {
        replica.onSynced(syncing[i + 1] as Ready)
      } catch (error) {
        replica.onFailed(error)
      }
    }
    if (turnsAtOnce) this.#turn()
  }
}
