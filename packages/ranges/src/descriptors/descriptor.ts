import { countWhile, type Key, type NodeId, type RangeId, type ReplicaId } from '@cordillera/base'

/** A contiguous span of keys: `start` inclusive, `end` exclusive; `end: null` is infinity. */
export interface Span {
  readonly start: Key
  readonly end: Key | null
}

/** `version` grows with splits and merges, `confVersion` with membership changes. */
export interface Epoch {
  readonly version: number
  readonly confVersion: number
}

/** In a joint configuration, `incoming` is only in the new voter set, `outgoing` in the old. */
export type ReplicaType = 'voter' | 'incoming' | 'outgoing' | 'learner'

/** A node has two replicas of a range only while one of them replaces the other. */
export interface ReplicaDescriptor {
  readonly replicaId: ReplicaId
  readonly nodeId: NodeId
  readonly type: ReplicaType
}

/** Authoritative in the range's own replicated state. Every other copy is a cache. */
export interface Descriptor extends Span {
  readonly rangeId: RangeId
  readonly epoch: Epoch
  readonly replicas: readonly ReplicaDescriptor[]
  /** Set during a merge; see `merge.ts`. Only meaningful in the range's own state. */
  readonly merge?: MergeState
  /** The last merge attempt that this range began or refused as the left side. */
  readonly lastMerge?: number
  /** The last attempt that succeeded. */
  readonly lastMerged?: number
}

export type MergeState =
  | { readonly kind: 'absorbing' | 'aborted'; readonly rightId: RangeId; readonly attempt: number }
  | { readonly kind: 'frozen'; readonly leftId: RangeId; readonly attempt: number }

export function spanContains(span: Span, key: Key): boolean {
  return key >= span.start && (span.end === null || key < span.end)
}

export function spanContainsAll(span: Span, items: readonly { readonly key: Key }[]): boolean {
  return items.every(({ key }) => spanContains(span, key))
}

export function spansOverlap(a: Span, b: Span): boolean {
  return (a.end === null || b.start < a.end) && (b.end === null || a.start < b.end)
}

/**
 * Finds the first of the sorted, disjoint `spans` that ends after `start`. If any of them overlaps
 * or contains the given span, this one does.
 */
export function firstEndingAfter(spans: readonly Span[], { start }: Span): Span | undefined {
  return spans[countBelow(spans, start)]
}

/** How many of the sorted, disjoint `spans` lie entirely below the key. */
export function countBelow(spans: readonly Span[], key: Key): number {
  return countWhile(spans, ({ end }) => end !== null && end <= key)
}

/** The parts of the key space that the sorted, disjoint `spans` leave out. */
export function gapsBetween(spans: Iterable<Span>): Span[] {
  const gaps: Span[] = []
  let at: Key | null = ''
  for (const { start, end } of spans) {
    if (at !== null && at < start) gaps.push({ start: at, end: start })
    at = end
  }
  if (at !== null) gaps.push({ start: at, end: null })
  return gaps
}

export function areInOrder(spans: readonly Span[]): boolean {
  return spans.every(({ start, end }, i) => {
    const before = i === 0 ? '' : spans[i - 1]!.end
    return before !== null && before <= start && (end === null || start < end)
  })
}

/** Orders two epochs of the same range. Negative if `a` is older. */
export function compareEpochs(a: Epoch, b: Epoch): number {
  return a.version !== b.version ? a.version - b.version : a.confVersion - b.confVersion
}

/**
 * Compares descriptors of the same range, or of overlapping ranges. Across ranges only `version` is
 * comparable: a split or merge raises it above the versions of all its inputs.
 */
export function isNewerDescriptor(candidate: Descriptor, known: Descriptor): boolean {
  if (candidate.rangeId === known.rangeId) return compareEpochs(candidate.epoch, known.epoch) > 0
  return candidate.epoch.version > known.epoch.version
}
