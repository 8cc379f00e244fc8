import { DEFAULT_SETTINGS, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { WRITES_OF_SNAPSHOT } from '@cordillera/replicas'
import type { ClusterState, ReportedNode, ReportedRange } from './cluster-state.js'

/**
 * True if a range with a single replica must split before it is copied. A standalone database
 * becomes such a range when it turns into a member. Its snapshot would need several times its size
 * in free space, and would start again whenever it lost its link.
 *
 * A range that has merely outgrown the limit does not wait, because steady writes could keep it
 * there. It does wait if a node would refuse its snapshot, since that copy would never end.
 */
export function mustSplitFirst({ settings, nodes, unsplittable }: ClusterState, range: ReportedRange): boolean {
  const { rangeId, replicas } = range.descriptor
  const { rangeSplitBytes, placementEnabled, splitsMax } = settings
  if (replicas.length > 1 || range.bytes <= rangeSplitBytes) return false
  // A forecast allows no splits, and counts the bytes of the whole range instead.
  if (!placementEnabled || splitsMax === 0 || rangeId === SYSTEM_RANGE_ID || unsplittable?.has(rangeId)) return false
  const wouldRefuse = ({ nodeId, disk }: ReportedNode): boolean =>
    nodeId !== range.leader && disk !== undefined && disk.freeBytes < WRITES_OF_SNAPSHOT * range.bytes
  return range.bytes > 2 * Math.max(rangeSplitBytes, DEFAULT_SETTINGS.rangeSplitBytes) || nodes.some(wouldRefuse)
}
