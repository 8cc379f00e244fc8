import type { Clock, NodeId } from '@cordillera/base'
import type { ReportedRangeIndex } from '../heartbeats/reported-range-index.js'
import { downForMs } from '../heartbeats/unreachable-peers.js'
import type { OperatorController } from '../operators/operator-controller.js'
import { type NodeLiveness, nextLiveness } from '../rules/node-liveness.js'
import type { NodeOutageHistory } from './node-outage-history.js'

export interface NodeLivenessTrackerDeps {
  readonly clock: Clock
  readonly index: ReportedRangeIndex
  readonly operators: Pick<OperatorController, 'list'>
  readonly outages: Pick<NodeOutageHistory, 'inherited'>
  canReach(nodeId: NodeId): boolean
}

/** Heartbeats are up to this old, so smaller corrections of a time would be noise. */
const JITTER_MS = 2_000

/**
 * Tells the driver since when each node has been up or down. The times come from all nodes, so that
 * a change of the driver does not put repairs off.
 */
export class NodeLivenessTracker {
  readonly #deps: NodeLivenessTrackerDeps
  readonly #known = new Map<NodeId, NodeLiveness>()
  readonly #startedAtMs: number
  /** Found once for each update, because decommissioned nodes are down in all of them. */
  #withVoters: ReadonlySet<NodeId> | undefined

  constructor(deps: NodeLivenessTrackerDeps) {
    this.#deps = deps
    this.#startedAtMs = deps.clock.now()
  }

  /** Call it with all nodes, whenever the cluster state is built. */
  update(nodeIds: readonly NodeId[], isLive: (nodeId: NodeId) => boolean): NodeLiveness[] {
    const nowMs = this.#deps.clock.now()
    // A node that appears in a later update has just joined, and gets its grace period.
    const sinceMs = this.#known.size === 0 ? this.#startedAtMs : nowMs
    this.#withVoters = undefined
    const live = nodeIds.filter(isLive)
    return nodeIds.map((nodeId) => {
      const kind = isLive(nodeId) ? 'up' : 'down'
      const known = this.#known.get(nodeId) ?? this.#deps.outages.inherited(nodeId, sinceMs) ?? { kind, sinceMs }
      const liveness = nextLiveness(known, kind, nowMs)
      this.#known.set(nodeId, liveness)
      return kind === 'up' ? liveness : this.#judgeDown(nodeId, liveness, live)
    })
  }

  #judgeDown(nodeId: NodeId, own: NodeLiveness, live: readonly NodeId[]): NodeLiveness {
    const { clock, index, operators } = this.#deps
    const reports = live.flatMap((id) => index.reachabilityOf(id) ?? [])
    const unreachablePeers = reports.map((reachability) => reachability.unreachablePeers)
    const silentMs = downForMs(nodeId, unreachablePeers)
    // After an outage of the whole cluster, some nodes are back before the others.
    const inTouchMs = Math.max(0, ...reports.map((reachability) => reachability.inTouchMs))
    const sinceMs = clock.now() - Math.min(silentMs, inTouchMs)
    const liveness = sinceMs < own.sinceMs - JITTER_MS ? { ...own, sinceMs } : own
    this.#known.set(nodeId, liveness)
    if ((recoveredAgoMs(operators, clock) ?? Infinity) < silentMs) return { ...liveness, writtenOff: 'lost' }
    return this.#isEmpty(nodeId) ? { ...liveness, writtenOff: 'empty' } : liveness
  }

  /** False for a node that has just joined, and is about to report. */
  #isEmpty(nodeId: NodeId): boolean {
    this.#withVoters ??= nodesWithVoters(this.#deps.index)
    return !this.#withVoters.has(nodeId) && !this.#deps.canReach(nodeId)
  }
}

/** The time since the last recovery began. It gave up the nodes that have been down for longer. */
export function recoveredAgoMs(operators: NodeLivenessTrackerDeps['operators'], clock: Clock): number | undefined {
  const done = operators.list().filter(({ task, state }) => task.kind === 'recover' && state === 'done')
  // An earlier driver's clock may have been far ahead.
  const ages = done.map(({ startedAtMs }) => Math.abs(clock.wallMs() - startedAtMs))
  return ages.length === 0 ? undefined : Math.min(...ages)
}

function nodesWithVoters(index: ReportedRangeIndex): Set<NodeId> {
  const nodeIds = new Set<NodeId>()
  for (const { descriptor } of index.reported()) {
    for (const { nodeId, type } of descriptor.replicas) if (type !== 'learner') nodeIds.add(nodeId)
  }
  return nodeIds
}
