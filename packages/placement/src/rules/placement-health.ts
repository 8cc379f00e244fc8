import type { RangeId } from '@cordillera/base'
import type { Descriptor } from '@cordillera/ranges'
import type { BottleneckReport } from './bottleneck-report.js'
import { hasQuorum, liveCount } from './candidates.js'
import type { ClusterState } from './cluster-state.js'
import { explainRange } from './explain.js'
import { unmatchedLocalities } from './leader-preference.js'
import { ProjectedCluster } from './projected-cluster.js'

/** The placement driver's part of a diagnosis. */
export interface PlacementHealth {
  readonly isEnabled: boolean
  readonly isPaused: boolean
  /** The number of voters that every range should have. */
  readonly replicas: number
  /** The rules' explanation for one range that has a majority, but lacks replicas. */
  readonly shortage: { readonly rangeId: RangeId; readonly code: string; readonly detail: string } | null
  /** The localities in `leadersIn` that have no node. Absent if all have one. */
  readonly unmatched?: string[]
  readonly bottleneck: BottleneckReport | null
}

/** Every overview asks for this, so it calls `fullState` only if a range may be short. */
export function* placementHealth(
  nodesOnly: ClusterState,
  reported: Iterable<{ readonly descriptor: Descriptor }>,
  fullState: () => ClusterState,
): Generator<void, Omit<PlacementHealth, 'bottleneck'>> {
  const cluster = new ProjectedCluster({ ...nodesOnly, underWay: [] })
  const { replicas } = cluster
  const { placementEnabled, pausedForMs } = nodesOnly.settings
  const unmatched = unmatchedLocalities(nodesOnly)
  const health = {
    isEnabled: placementEnabled,
    isPaused: pausedForMs > 0,
    replicas,
    shortage: null,
    ...(unmatched.length > 0 && { unmatched }),
  }
  if ([...reported].every((one) => isComplete(cluster, one.descriptor))) return health
  const state = fullState()
  yield
  const suspects = { ...state, ranges: state.ranges.filter(({ descriptor }) => !isComplete(cluster, descriptor)) }
  const { ranges } = new ProjectedCluster({ ...suspects, underWay: [] })
  yield
  const short = ranges.find(({ voters }) => hasQuorum(voters) && liveCount(voters) < Math.max(replicas, voters.length))
  if (short === undefined) return health
  const { code, detail } = explainRange(suspects, short.rangeId).find(({ kind }) => kind === 'keep-replicas')!
  return { ...health, shortage: { rangeId: short.rangeId, code, detail } }
}

/** True if the range has enough replicas, and each is a voter on a live node of its own. */
function isComplete(cluster: ProjectedCluster, { replicas }: Descriptor): boolean {
  return (
    replicas.length >= cluster.replicas &&
    replicas.every(({ nodeId, type }, at) => {
      const isFirstOnNode = replicas.findIndex((other) => other.nodeId === nodeId) === at
      return type === 'voter' && isFirstOnNode && cluster.node(nodeId)?.isUp === true
    })
  )
}
