import type { NodeId } from '@cordillera/base'
import { type MissingLinks, ROUTE_NODES_MAX } from './relay-codec.js'

/**
 * Knows from the reports of nodes which of them have direct links, and finds routes over these
 * links.
 */
export class LinkMap {
  readonly #said = new Map<NodeId, MissingLinks>()

  /** Returns false if a later report of the same node is known. */
  hear(report: MissingLinks): boolean {
    const former = this.#said.get(report.node)
    if (former !== undefined && !isLater(report, former)) return false
    this.#said.set(report.node, report)
    return true
  }

  /** The reports of nodes without a direct link to `node`. Other nodes must forward them. */
  unheardBy(node: NodeId): MissingLinks[] {
    return [...this.#said.values()].filter(({ missing }) => missing.includes(node))
  }

  /**
   * The shortest route from one node to another through at least one of `nodes`, including both
   * ends. Undefined if there is none. If several routes are equally short, each `attempt` prefers a
   * different one.
   */
  route(from: NodeId, to: NodeId, nodes: readonly NodeId[], attempt: number): NodeId[] | undefined {
    const first = nodes.length === 0 ? 0 : (from + to + attempt) % nodes.length
    const candidates = [...nodes.slice(first), ...nodes.slice(0, first)].filter((node) => node !== to && node !== from)
    const seen = new Set<NodeId>([from])
    let routes: NodeId[][] = [[from]]
    while (routes.length > 0 && routes[0]!.length < ROUTE_NODES_MAX) {
      const longer: NodeId[][] = []
      for (const route of routes) {
        const last = route.at(-1)!
        if (last !== from && this.#areLinked(last, to)) return [...route, to]
        for (const node of candidates) {
          if (seen.has(node) || !this.#areLinked(last, node)) continue
          seen.add(node)
          longer.push([...route, node])
        }
      }
      routes = longer
    }
    return undefined
  }

  /** A link works if both nodes say so. If one has reported nothing, the other's word counts. */
  #areLinked(a: NodeId, b: NodeId): boolean {
    const [ofA, ofB] = [this.#said.get(a), this.#said.get(b)]
    return ofA !== undefined && !ofA.missing.includes(b) && ofB?.missing.includes(a) !== true
  }
}

function isLater(a: MissingLinks, b: MissingLinks): boolean {
  return a.incarnation > b.incarnation || (a.incarnation === b.incarnation && a.version > b.version)
}
