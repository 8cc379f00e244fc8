import type { NodeId, RangeId } from '@cordillera/base'
import { DEFAULT_SETTINGS, type ReplicaType } from '@cordillera/ranges'
import {
  type ClusterState,
  type PlacementSettings,
  placementSettings,
  type ReportedNode,
  type ReportedRange,
} from '../cluster-state.js'
import { parseLocality } from '../locality.js'
import type { Operator } from '../operator.js'
import { FULL_UTILIZATION, IDLE, NO_RATES, RESOURCES, type Utilization } from '../resources.js'

/** For a cluster that was bootstrapped with the system range and one other. */
export const defaultPlacementSettings = placementSettings(DEFAULT_SETTINGS, 2)

/** Shorthand for tests. Nodes count from 1. A range is a list of nodes, leader first. */
export interface SmallCluster {
  /** One locality per node. */
  readonly nodes: readonly string[]
  /**
   * One per node. A number stands for the CPU. The default is 0. A full resource is a bottleneck.
   */
  readonly utilizations?: readonly (number | Partial<Utilization>)[]
  /** By node: the first node of its machine. */
  readonly machines?: Readonly<Record<number, NodeId>>
  readonly cores?: number
  readonly states?: Readonly<Record<number, 'down' | 'dead' | 'draining' | 'decommissioning' | 'decommissioned'>>
  readonly ranges: readonly (readonly NodeId[] | SmallRange)[]
  readonly settings?: Partial<PlacementSettings>
  readonly underWay?: readonly Operator[]
}

export interface SmallRange extends Partial<Omit<ReportedRange, 'descriptor'>> {
  readonly on: readonly NodeId[]
  readonly rangeId?: RangeId
  readonly start?: string
  /** By node. The default is `voter`. */
  readonly types?: Readonly<Record<number, ReplicaType>>
}

export const NOW_MS = 10_000_000

export function smallCluster({
  nodes,
  utilizations,
  machines,
  cores,
  states,
  ranges,
  settings,
  underWay,
}: SmallCluster): ClusterState {
  return {
    nowMs: NOW_MS,
    settings: { ...defaultPlacementSettings, rangesMin: 1, ...settings },
    nodes: nodes.map((locality, i) => {
      const node = reportedNode(i + 1, locality, states?.[i + 1], utilizations?.[i])
      const machine = machines?.[i + 1]
      return machine === undefined ? node : { ...node, machine, cores, peerAddress: `node-${machine}:${7100 + i}` }
    }),
    ranges: ranges.map((range, i) => reportedRange('on' in range ? range : { on: range }, i)),
    underWay: underWay ?? [],
  }
}

function reportedNode(
  nodeId: NodeId,
  locality: string,
  state: string | undefined,
  utilization: number | Partial<Utilization> = 0,
): ReportedNode {
  const measured = { ...IDLE, ...(typeof utilization === 'number' ? { cpu: utilization } : utilization) }
  const isDown = state === 'down' || state === 'dead'
  return {
    nodeId,
    locality: parseLocality(locality)!,
    membership: isDown || state === undefined ? 'member' : (state as ReportedNode['membership']),
    liveness: { kind: isDown ? 'down' : 'up', sinceMs: state === 'down' ? NOW_MS - 1000 : 0 },
    isUnhealthy: false,
    peerAddress: `node-${nodeId}:7100`,
    utilization: measured,
    bottlenecks: RESOURCES.filter((resource) => measured[resource] >= FULL_UTILIZATION[resource]),
  }
}

function reportedRange({ on, rangeId: given, start, types, ...rest }: SmallRange, at: number): ReportedRange {
  const rangeId = given ?? at + 2
  const replicas = on.map((nodeId) => ({
    nodeId,
    replicaId: rangeId * 100 + nodeId,
    type: types?.[nodeId] ?? ('voter' as const),
  }))
  const epoch = { version: 1, confVersion: 1 }
  return {
    descriptor: { rangeId, start: start ?? `default\x00${String.fromCharCode(97 + at)}`, end: null, epoch, replicas },
    leader: on[0]!,
    bytes: 32 << 20,
    ...NO_RATES,
    loadMaxPerSec: 0,
    lastChangedMs: 0,
    ...rest,
  }
}
