import type { Descriptor } from '@cordillera/ranges'
import type { MultiRaftHost, Replica } from '@cordillera/replicas'

export interface SpanCount {
  /** The range as it was when it served these requests. */
  readonly descriptor: Descriptor
  readonly reads: number
  readonly writes: number
}

/**
 * Counts the requests that this node serves in each span of keys. It reads the replicas' counters,
 * so a request counts once even if its range then splits, merges, moves or changes its leader.
 */
export class SpanRequestCounter {
  readonly #replicas: MultiRaftHost
  /** The totals that have been counted. A removed replica stays until the next {@link take}. */
  readonly #counted = new Map<Replica, SpanCount>()
  readonly #counts: SpanCount[] = []

  constructor(replicas: MultiRaftHost) {
    this.#replicas = replicas
    // Earlier requests belong to no known interval.
    this.take()
  }

  onSecond(): void {
    for (const replica of this.#replicas.awake()) this.#follow(replica)
  }

  /** Returns the requests since the last call. Spans overlap if a range has changed its bounds. */
  take(): SpanCount[] {
    for (const replica of this.#replicas.replicas()) this.#follow(replica)
    for (const [replica, before] of this.#counted) {
      this.#count(replica, before)
      if (this.#replicas.replica(before.descriptor.rangeId) !== replica) this.#counted.delete(replica)
    }
    return this.#counts.splice(0)
  }

  /** When the bounds change, the requests so far stay with the old ones. */
  #follow(replica: Replica): void {
    const { descriptor } = replica
    const before = this.#counted.get(replica)
    if (before === undefined) this.#counted.set(replica, { descriptor, reads: 0, writes: 0 })
    else if (before.descriptor.epoch.version !== descriptor.epoch.version) this.#count(replica, before)
  }

  #count(replica: Replica, before: SpanCount): void {
    const { descriptor, counts } = replica
    const reads = counts.reads - before.reads
    const writes = counts.writes - before.writes
    if (reads + writes > 0) this.#counts.push({ descriptor: before.descriptor, reads, writes })
    else if (descriptor === before.descriptor) return
    this.#counted.set(replica, { descriptor, reads: counts.reads, writes: counts.writes })
  }
}
