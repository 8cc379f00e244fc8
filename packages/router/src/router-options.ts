import type { Clock, Incarnation, Logger, Random, Version } from '@cordillera/base'
import type { RangeDirectory } from '@cordillera/rpc'
import type { SnapshotSource } from '@cordillera/timestamps'
import type { RouterLimits } from './limits.js'

export interface RouterOptions {
  readonly ranges: RangeDirectory
  /** Of this node: with it, the numbers of writes are never used again. */
  readonly incarnation: Incarnation
  /** A timestamp that is already in use. Ranges that have evicted many sessions need it. */
  readonly latestSeen?: Version
  readonly snapshots: SnapshotSource
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  readonly limits?: RouterLimits
}
