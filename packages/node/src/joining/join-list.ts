import type { FoundingConfig } from '../config.js'

/** How long a founder listens for an existing cluster: twice the interval of a member's probes. */
export const FOUNDER_LISTEN_MS = 4_000

/** Nodes with the same list agree on their founder: it is the address that sorts first. */
export function foundingFromList(list: readonly string[], own: string, ranges: number): FoundingConfig {
  const addresses = [...new Set(list)].filter((address) => address !== own)
  if (!list.includes(own) || addresses.some((address) => address < own)) return { kind: 'join', addresses }
  return { kind: 'init', nodes: addresses.length + 1, ranges, evidence: 'list', listenMs: FOUNDER_LISTEN_MS, addresses }
}
