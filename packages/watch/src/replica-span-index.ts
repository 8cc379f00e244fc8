import { countWhile } from '@cordillera/base'
import { byStart, type KeySpan, spansOverlap } from '@cordillera/ranges'
import type { MultiRaftHost, Replica } from '@cordillera/replicas'

/** Finds the store's replicas by key. An outdated index only misses replicas. */
export class ReplicaSpanIndex {
  readonly #replicas: MultiRaftHost
  #sorted: readonly Replica[] | undefined

  constructor(replicas: MultiRaftHost) {
    this.#replicas = replicas
  }

  invalidate(): void {
    this.#sorted = undefined
  }

  /** New and changed replicas are announced, but removed ones are not. */
  onSecond(): void {
    if (this.#sorted?.length !== this.#replicas.size) this.invalidate()
  }

  /** The serving replicas that overlap a span list, in key order. */
  within(spans: readonly KeySpan[]): Replica[] {
    this.#sorted ??= [...this.#replicas.replicas()].sort((a, b) => byStart(a.descriptor, b.descriptor))
    const sorted = this.#sorted
    const found: Replica[] = []
    for (const span of spans) {
      const first = countWhile(sorted, ({ descriptor }) => descriptor.start <= span.start) - 1
      for (let i = Math.max(0, first); i < sorted.length && sorted[i]!.descriptor.start < span.end; i++) {
        const replica = sorted[i]!
        if (replica !== found.at(-1) && replica.isServing && spansOverlap(replica.descriptor, span)) found.push(replica)
      }
    }
    return found
  }
}
