import { badRequest } from '@cordillera/base'
import { CLUSTER_SETTINGS } from '@cordillera/ranges'
import type { ClusterState } from './cluster-state.js'
import { type Locality, parseLocality } from './locality.js'

/** The localities that the setting `leadersIn` names, best first. Empty if any node will do. */
export type LeaderPreference = readonly Locality[]

/** The characters that `--locality` allows. */
const TIER = /^[\w.-]+=[\w.-]+$/

/** Parses `zone=a region=b,zone=c`. Returns undefined if it is malformed. */
export function tryParsePreference(text: string): LeaderPreference | undefined {
  if (text.length > CLUSTER_SETTINGS.leadersIn.maxLength) return undefined
  const preference: Locality[] = []
  for (const name of namesIn(text)) {
    const tiers = name.split(',').every((tier) => TIER.test(tier)) ? parseLocality(name) : undefined
    // No node could match `zone=a,zone=b`, which is a list with the wrong separator.
    if (tiers === undefined || new Set(tiers.map(({ key }) => key)).size < tiers.length) return undefined
    preference.push(tiers)
  }
  return preference
}

/** Throws `BAD_REQUEST` if an administrator has given a malformed value. */
export function checkPreference(text: string | undefined): void {
  if (text === undefined || tryParsePreference(text) !== undefined) return
  throw badRequest('leadersIn must list localities with spaces between them, such as "zone=a zone=b", or be empty')
}

/**
 * A node's *rank* is the index of the first locality whose tiers it has, so lower is better. All
 * other nodes share the rank after the last. Without a preference, every node has rank 0.
 */
export function rankOf(preference: LeaderPreference, locality: Locality): number {
  const rank = preference.findIndex((wanted) => isWithin(locality, wanted))
  return rank < 0 ? preference.length : rank
}

/** The best rank among these nodes, leaving out `except`. Infinite for an empty list. */
export function bestRank<Node extends { readonly rank: number }>(nodes: readonly Node[], except?: Node): number {
  let best = Number.POSITIVE_INFINITY
  for (const node of nodes) if (node !== except) best = Math.min(best, node.rank)
  return best
}

/** The localities in `leadersIn` that have no node, not even one that is down. */
export function unmatchedLocalities({ settings, nodes }: ClusterState): string[] {
  const present = nodes.filter(({ membership }) => membership !== 'decommissioned')
  return namesIn(settings.leadersIn).filter((name) => {
    const wanted = parseLocality(name) ?? []
    return !present.some(({ locality }) => isWithin(locality, wanted))
  })
}

function namesIn(text: string): string[] {
  return text.split(' ').filter((name) => name !== '')
}

function isWithin(locality: Locality, wanted: Locality): boolean {
  return wanted.every(({ key, value }) => locality.some((tier) => tier.key === key && tier.value === value))
}
