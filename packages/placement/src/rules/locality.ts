export interface LocalityTier {
  readonly key: string
  readonly value: string
}

/** A node's failure domains, outermost first. Empty if unknown. */
export type Locality = readonly LocalityTier[]

/** With more tiers, sums of scores would exceed 2^53 and no longer be exact. */
export const LOCALITY_TIERS_MAX = 8

/** Exceeds the number of replica pairs in a range, so inner tiers never outweigh outer ones. */
const PAIRS_BOUND = 64

/**
 * Indexed by the first tier that differs. Scores are exact integers, and no number of racks
 * outweighs a region.
 */
const SCORES = Array.from({ length: LOCALITY_TIERS_MAX }, (_, first) => {
  let score = 0
  for (let tier = first; tier < LOCALITY_TIERS_MAX; tier++) score += PAIRS_BOUND ** (LOCALITY_TIERS_MAX - 1 - tier)
  return score
})

/** Parses `region=a,zone=b`. Returns undefined for bad syntax or too many tiers. */
export function parseLocality(text: string): Locality | undefined {
  if (text === '') return []
  const tiers: LocalityTier[] = []
  for (const part of text.split(',')) {
    const [key, value, ...rest] = part.split('=')
    if (key === undefined || value === undefined || key === '' || value === '' || rest.length > 0) return undefined
    tiers.push({ key, value })
  }
  return tiers.length <= LOCALITY_TIERS_MAX ? tiers : undefined
}

/**
 * How far apart two localities are; 0 if they are equal. A missing tier counts as different.
 *
 * This follows CockroachDB's diversity score, except that outer tiers always outweigh inner ones.
 */
export function pairDiversity(a: Locality, b: Locality): number {
  const tiers = Math.min(Math.max(a.length, b.length), LOCALITY_TIERS_MAX)
  for (let i = 0; i < tiers; i++) if (a[i]?.value !== b[i]?.value || a[i]?.key !== b[i]?.key) return SCORES[i]!
  return 0
}
