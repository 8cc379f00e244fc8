import type { BootstrapConfig } from '../config.js'

/**
 * How long a bootstrap node listens for an existing cluster: twice the interval of a member's
 * probes.
 */
export const BOOTSTRAP_LISTEN_MS = 4_000

/** Nodes with the same list agree on their bootstrap node: it is the address that sorts first. */
export function bootstrapConfigFromList(list: readonly string[], own: string, ranges: number): BootstrapConfig {
  const addresses = [...new Set(list)].filter((address) => address !== own)
  if (!list.includes(own) || addresses.some((address) => address < own)) return { kind: 'join', addresses }
  return {
    kind: 'init',
    nodes: addresses.length + 1,
    ranges,
    evidence: 'list',
    listenMs: BOOTSTRAP_LISTEN_MS,
    addresses,
  }
}
