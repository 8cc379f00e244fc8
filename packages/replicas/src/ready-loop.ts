import type { Clock } from '@cordillera/base'
import type { Ready } from '@cordillera/raft-core'
import type { RaftLog } from '@cordillera/storage'
import type { Replica } from './replica.js'

/**
 * A turn: every replica that has something to do, up to some hundreds, is processed once; what they
 * appended becomes durable with one flush of the shared log; when that resolves, their promises are
 * sent, in the order in which they were made. If a replica throws, the host is told and the other
 * replicas go on. If a flush fails, the host is told and calls {@link close}.
 */
export interface ReadyLoopParts {
  readonly clock: Clock
  readonly log: RaftLog
  readonly counts: { turns: number }
  onReplicaFailed(replica: Replica, error: unknown): void
  onFatal(error: unknown): void
}

/** Of thousands that have something to do, because a cluster starts, the rest waits: peers must hear from this node in between. */
const TURN_REPLICAS_MAX = 512

export class ReadyLoop {
  readonly #parts: ReadyLoopParts
  #dirty: Replica[] = []
  /** Replicas and readies of the turn under way that wait for its flush, pairwise. */
  #syncing: (Replica | Ready)[] = []
  #isScheduled = false
  #isClosed = false

  constructor(parts: ReadyLoopParts) {
    this.#parts = parts
  }

  /** More waits than the next turn takes: others hear late of this store, and it of them. */
  get isBehind(): boolean {
    return this.#dirty.length > TURN_REPLICAS_MAX
  }

  /** Has the replica processed with the next turn. */
  add(replica: Replica): void {
    if (replica.dirty) return
    replica.dirty = true
    this.#dirty.push(replica)
    if (!this.#isScheduled) this.#schedule()
  }

  /** From within {@link Replica.process}: it has appended what the ready says. */
  needSync(replica: Replica, ready: Ready): void {
    this.#syncing.push(replica, ready)
  }

  /** Nothing is processed any more. */
  close(): void {
    this.#isClosed = true
    this.#dirty = []
  }

  #schedule(): void {
    this.#isScheduled = true
    this.#parts.clock.defer(() => this.#turn())
  }

  #turn(): void {
    this.#isScheduled = false
    if (this.#isClosed) return
    this.#parts.counts.turns++
    const dirty = this.#dirty
    this.#dirty = dirty.splice(TURN_REPLICAS_MAX)
    if (this.#dirty.length > 0) this.#schedule()
    for (const replica of dirty) {
      replica.dirty = false
      try {
        replica.process()
      } catch (error) {
        this.#parts.onReplicaFailed(replica, error)
      }
    }
    if (this.#syncing.length > 0) this.#flush()
  }

  #flush(): void {
    const syncing = this.#syncing
    this.#syncing = []
    this.#parts.log.flush().then(
      () => this.#onFlushed(syncing),
      (error) => this.#parts.onFatal(error),
    )
  }

  #onFlushed(syncing: (Replica | Ready)[]): void {
    if (this.#isClosed) return
    for (let i = 0; i < syncing.length; i += 2) {
      const replica = syncing[i] as Replica
      try {
        replica.onSynced(syncing[i + 1] as Ready)
      } catch (error) {
        this.#parts.onReplicaFailed(replica, error)
      }
    }
  }
}
