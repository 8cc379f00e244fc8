import { isoTime, type NodeId, type ReplicaId } from '@cordillera/base'
import { downForMs, machineOf } from '@cordillera/placement'
import type { Descriptor } from '@cordillera/ranges'
import { type ClusterView, nodesIn } from '../status/cluster-view.js'
import type { NodeReport } from '../status/node-report.js'

/** The input of every check. */
export class DoctorInput {
  readonly view: ClusterView
  /** The node that collected the reports. */
  readonly self: NodeId
  /** Sorted by node id. */
  readonly reports: readonly NodeReport[]
  /** The members without a report. */
  readonly silent: readonly NodeId[]
  /** Undefined without a placement driver. */
  readonly placement: NonNullable<NodeReport['placement']> | undefined
  readonly wallMs: number
  readonly quarantined: ReadonlyMap<ReplicaId, NodeReport['quarantined'][number]>
  readonly #running: ReadonlySet<NodeId>

  constructor(view: ClusterView, self: NodeId, wallMs: number) {
    this.view = view
    this.self = self
    this.wallMs = wallMs
    this.reports = [...view.reports.values()].sort((a, b) => a.nodeId - b.nodeId)
    this.silent = nodesIn(view, 'down')
    this.placement = this.reports.flatMap(({ placement }) => placement ?? [])[0]
    this.quarantined = new Map(
      this.reports.flatMap(({ quarantined }) => quarantined.map((one) => [one.replicaId, one])),
    )
    this.#running = new Set(this.reports.flatMap(({ nodeId, healthStats }) => [nodeId, ...healthStats.hears]))
  }

  /** True if the node did not report, and no node that did can hear it. */
  isDown(nodeId: NodeId): boolean {
    return !this.#running.has(nodeId)
  }

  /** The range's replicas that an exception has stopped. */
  failuresOf({ replicas }: Descriptor): { nodeId: NodeId; exception: string }[] {
    return replicas.flatMap(({ nodeId, replicaId }) => {
      const exception = this.quarantined.get(replicaId)?.exception
      return exception === undefined ? [] : { nodeId, exception }
    })
  }

  /** False if a silent node is still heard. It has then probably just started or just died. */
  get isClear(): boolean {
    return this.silent.every((nodeId) => this.isDown(nodeId))
  }

  /** The time since any node last heard it. A lower bound if they have all restarted since. */
  downForMs(nodeId: NodeId): number {
    const witnesses = this.reports.map(({ healthStats }) => healthStats.unreachablePeers)
    return downForMs(nodeId, witnesses)
  }

  /** Null unless the node is down, and some node knows since when. */
  silentSince(nodeId: NodeId): string | null {
    const forMs = this.silent.includes(nodeId) ? this.downForMs(nodeId) : 0
    return forMs > 0 ? this.timeAgo(forMs) : null
  }

  /** For example, "node 2 (10.0.0.2:7100)". */
  nameOf(nodeId: NodeId): string {
    const address = this.view.registered.find((node) => node.nodeId === nodeId)?.peerAddress
    return address ? `node ${nodeId} (${address})` : `node ${nodeId}`
  }

  machineOf(nodeId: NodeId): NodeId {
    return this.view.registered.find((node) => node.nodeId === nodeId)?.machine ?? nodeId
  }

  /** True if the node or any of its siblings is running. */
  isMachineUp(nodeId: NodeId): boolean {
    const machine = this.machineOf(nodeId)
    return this.view.registered.some((node) => machineOf(node) === machine && !this.isDown(node.nodeId))
  }

  timeAgo(ms: number): string {
    return isoTime(this.wallMs - ms)
  }
}
