import { assert, type LogIndex, type RangeId, type Term } from '@cordillera/base'
import { type Descriptor, spanContains, type Write } from '@cordillera/ranges'
import type { Overlay } from './memtables.js'
import {
  keepLeftDedupTable,
  type LiveReplica,
  type NewReplica,
  type ReplicaCatalog,
  splitReplica,
  uniteDedupTables,
} from './replica-catalog.js'

export interface TakenCut {
  /** Replicas that have changed since the last flush. */
  readonly advanced: readonly LiveReplica[]
  /** Replicas that were merged away and need tombstones. */
  readonly absorbed: readonly LiveReplica[]
  /** A split or merge happened, so the flush must be a single atomic batch. */
  readonly hasMovedKeys: boolean
  /** Writes to these ranges must not be flushed. */
  readonly forsaken: readonly RangeId[]
}

/** Applies entries to the replicas in memory, and tracks the changes for the next flush. */
export class AppliedCut {
  readonly #catalog: ReplicaCatalog
  readonly #overlay: Overlay
  #advanced: LiveReplica[] = []
  #absorbed: LiveReplica[] = []
  #hasMovedKeys = false
  #forsaken: LiveReplica[] = []

  constructor(catalog: ReplicaCatalog, overlay: Overlay) {
    this.#catalog = catalog
    this.#overlay = overlay
  }

  get isEmpty(): boolean {
    return this.#advanced.length === 0
  }

  take(): TakenCut {
    const absorbed = this.#absorbed
    const advanced = this.#advanced.filter((replica) => !absorbed.includes(replica) && !replica.forsaken)
    const forsaken = this.#forsaken.map(({ descriptor }) => descriptor.rangeId)
    for (const replica of this.#advanced) replica.advanced = false
    const hasMovedKeys = this.#hasMovedKeys
    this.#advanced = []
    this.#absorbed = []
    this.#hasMovedKeys = false
    this.#forsaken = []
    assert(!hasMovedKeys || forsaken.length === 0, 'a range that was cut or merged is flushed with its neighbour')
    return { advanced, absorbed, hasMovedKeys, forsaken }
  }

  forsake(live: LiveReplica): void {
    live.forsaken = true
    this.#forsaken.push(live)
  }

  apply(live: LiveReplica, index: LogIndex, term: Term, writes: readonly Write[], descriptor: Descriptor): void {
    assertNext(live, index, term)
    if (writes.length > 0) {
      for (const { key, value } of writes) {
        assert(spanContains(live.descriptor, key), 'a replica writes within its span')
        if (value === undefined) live.deletes++
      }
      this.#overlay.write(live.descriptor, writes, this.#catalog.safePoint)
    }
    const { start, end } = live.descriptor
    assert(descriptor.start === start && descriptor.end === end, 'an entry leaves the span as it is')
    this.#advance(live, index, term, descriptor)
  }

  split(live: LiveReplica, index: LogIndex, term: Term, left: Descriptor, right: NewReplica): LiveReplica {
    const { start, end } = live.descriptor
    const isWhole = left.start === start && left.end === right.descriptor.start && right.descriptor.end === end
    assert(isWhole && left.rangeId === live.descriptor.rangeId, 'the halves of a range are the range')
    const { replicaId, descriptor, applied } = right
    assert(!this.#catalog.knows(replicaId), 'a replica id is never used again')
    assertNext(live, index, term)
    this.#advance(live, index, term, left)
    this.#hasMovedKeys = true
    const indexes = { appliedIndex: applied.index, appliedTerm: applied.term }
    const created = splitReplica({ replicaId, descriptor, ...indexes }, live.dedupTable)
    keepLeftDedupTable(live)
    this.#catalog.live.set(replicaId, created)
    this.#noteAdvanced(created)
    return created
  }

  merge(live: LiveReplica, index: LogIndex, term: Term, whole: Descriptor, going: LiveReplica): void {
    const { start, end, rangeId } = live.descriptor
    const isWhole = whole.start === start && end === going.descriptor.start && whole.end === going.descriptor.end
    assert(isWhole && whole.rangeId === rangeId, 'two neighbours are the whole')
    assertNext(live, index, term)
    assert(!going.sealed, 'a replica that is being removed merges with nothing')
    going.sealed = true
    this.#catalog.live.delete(going.replicaId)
    this.#absorbed.push(going)
    this.#hasMovedKeys = true
    uniteDedupTables(live, going)
    this.#advance(live, index, term, whole)
  }

  #advance(live: LiveReplica, index: LogIndex, term: Term, descriptor: Descriptor): void {
    const { version, confVersion } = live.descriptor.epoch
    assert(descriptor.epoch.version >= version && descriptor.epoch.confVersion >= confVersion, 'epochs do not go back')
    live.descriptor = descriptor
    live.appliedIndex = index
    live.appliedTerm = term
    this.#noteAdvanced(live)
  }

  #noteAdvanced(live: LiveReplica): void {
    if (live.advanced) return
    live.advanced = true
    this.#advanced.push(live)
  }
}

function assertNext(live: LiveReplica, index: LogIndex, term: Term): void {
  assert(!live.sealed, 'a replica that is being removed applies nothing')
  assert(index === live.appliedIndex + 1, 'entries are applied one behind the other')
  assert(term >= live.appliedTerm, 'terms do not go back in a log')
}
