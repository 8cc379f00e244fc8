import { type Key, shortestBetween } from '@cordillera/base'
import { splitKeyspace } from './keyspace.js'

/** A split may miss the middle of its range by this fraction. It needs no more precision. */
export const SPLIT_TOLERANCE = 1 / 32

/**
 * The bound for an automatic split between two stored keys. Users without any grant see bounds,
 * and a key may be a secret, so the bound is as short as it can be. It keeps the keyspace of `high`
 * and one more byte, because ranges never merge across the start of a keyspace.
 */
export function splitBound(low: Key, high: Key): Key {
  const prefix = high.slice(0, high.length - (splitKeyspace(high)?.key ?? high).length)
  return shortestBetween(low < prefix ? prefix : low, high)
}

export interface BoundCandidate {
  readonly key: Key
  /** The fraction of the range's bytes or load by which a split here misses the middle. */
  readonly offBy: number
}

/**
 * Chooses the shortest of the bounds that are about as good as the best. The best one may lie
 * between `token/SECRET/a` and `token/SECRET/b`, and would then contain the secret.
 */
export function chooseBound(candidates: readonly BoundCandidate[]): Key | undefined {
  const offByMax = Math.min(...candidates.map(({ offBy }) => offBy)) + SPLIT_TOLERANCE
  const good = candidates.filter(({ offBy }) => offBy <= offByMax)
  return good.sort((a, b) => a.key.length - b.key.length || a.offBy - b.offBy)[0]?.key
}
