import type { RangeId } from '@cordillera/base'
import { hasQuorum, liveCount } from './candidates.js'
import type { ClusterPicture } from './cluster-picture.js'
import { explainRange } from './decide.js'
import { Projection } from './projection.js'

/** The placement driver's part of a diagnosis. */
export interface PlacementHealth {
  readonly isEnabled: boolean
  /** The number of voters that every range should have. */
  readonly replicas: number
  /** The rules' explanation for one range that has a majority, but lacks replicas. */
  readonly shortage: { readonly rangeId: RangeId; readonly code: string; readonly detail: string } | null
}

export function placementHealth(picture: ClusterPicture): PlacementHealth {
  const { ranges, replicas } = new Projection({ ...picture, underWay: [] })
  const isEnabled = picture.settings.placementEnabled
  const short = ranges.find(({ voters }) => hasQuorum(voters) && liveCount(voters) < Math.max(replicas, voters.length))
  if (short === undefined) return { isEnabled, replicas, shortage: null }
  const { code, detail } = explainRange(picture, short.rangeId).find(({ kind }) => kind === 'keep-replicas')!
  return { isEnabled, replicas, shortage: { rangeId: short.rangeId, code, detail } }
}
