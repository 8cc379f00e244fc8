import type { NodeId } from '@cordillera/base'
import { type MissingLinks, ROUTE_NODES_MAX } from './relay-codec.js'

/** The graph of direct links, built from each node's report of its missing ones. */
export class ConnectivityGraph {
  readonly #reports = new Map<NodeId, MissingLinks>()

  /** Returns false unless the report is newer than the node's previous one. */
  record(report: MissingLinks): boolean {
    const former = this.#reports.get(report.node)
    if (former !== undefined && !isLater(report, former)) return false
    this.#reports.set(report.node, report)
    return true
  }

  /** The reports that must be forwarded to `node`, because their authors cannot reach it. */
  reportsFor(node: NodeId): MissingLinks[] {
    return [...this.#reports.values()].filter(({ missing }) => missing.includes(node))
  }

  /** Finds the shortest indirect route, including both ends. `attempt` breaks ties. */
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

  /** True if `a` reports a working link and `b` does not contradict it. */
  #areLinked(a: NodeId, b: NodeId): boolean {
    const [ofA, ofB] = [this.#reports.get(a), this.#reports.get(b)]
    return ofA !== undefined && !ofA.missing.includes(b) && ofB?.missing.includes(a) !== true
  }
}

function isLater(a: MissingLinks, b: MissingLinks): boolean {
  return a.incarnation > b.incarnation || (a.incarnation === b.incarnation && a.version > b.version)
}
