import type { NodeId } from '@cordillera/base'
import { LOCALITY_TIERS_MAX, type Locality } from './locality.js'
import { hostTier, machineOf, type OnMachine } from './machines.js'

export interface LocatedNode extends OnMachine {
  readonly locality: Locality
}

/**
 * The *zones* of a cluster are its largest failure domains: the values of the outermost tier in
 * which its nodes differ, whatever that tier is called. A node without that tier is in no zone.
 * If the nodes differ in no tier, but name their `host`, that host is the only zone.
 */
export class ZoneTopology {
  readonly #nodes: readonly LocatedNode[]
  readonly #zoneOf: ReadonlyMap<NodeId, string>

  constructor(nodes: readonly LocatedNode[]) {
    this.#nodes = nodes
    this.#zoneOf = nameZones(nodes)
  }

  /** The zone without which these voters would have no majority, such as `zone=a`. */
  vitalZoneOf(voters: readonly { readonly nodeId: NodeId }[]): string | undefined {
    for (const { nodeId } of voters) {
      const zone = this.#zoneOf.get(nodeId)
      if (zone === undefined) continue
      let inZone = 0
      for (const other of voters) if (this.#zoneOf.get(other.nodeId) === zone) inZone++
      if (inZone > minorityOf(voters.length)) return zone
    }
    return undefined
  }

  /** True if this many voters can be placed so that they survive the loss of any zone. */
  canProtect(voters: number): boolean {
    if (this.#zoneOf.size === 0) return false
    const machines = new Map(this.#nodes.map((node) => [machineOf(node), this.#zoneOf.get(node.nodeId)]))
    const placedByZone = new Map<string, number>()
    let placed = 0
    for (const zone of machines.values()) {
      const inZone = zone === undefined ? 0 : (placedByZone.get(zone) ?? 0)
      if (inZone >= minorityOf(voters)) continue
      if (zone !== undefined) placedByZone.set(zone, inZone + 1)
      placed++
    }
    return placed >= voters
  }
}

/** The number of voters that a range can lose. */
function minorityOf(voters: number): number {
  return Math.floor((voters - 1) / 2)
}

function nameZones(nodes: readonly LocatedNode[]): Map<NodeId, string> {
  for (let depth = 0; depth < LOCALITY_TIERS_MAX; depth++) {
    const names = new Map<NodeId, string>()
    for (const { nodeId, locality } of nodes) {
      const tier = locality[depth]
      if (tier !== undefined) names.set(nodeId, `${tier.key}=${tier.value}`)
    }
    if (new Set(names.values()).size > 1) return names
  }
  const hosts = new Map<NodeId, string>()
  for (const node of nodes) {
    const host = hostTier(node)
    if (host !== undefined) hosts.set(node.nodeId, `host=${host}`)
  }
  return hosts
}
