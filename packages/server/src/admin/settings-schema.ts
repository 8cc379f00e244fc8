import { type Static, Type } from 'typebox'
import { StrictObject } from '../routing/schemas.js'

/** The schema bounds each setting by itself. The node checks rules that involve two settings. */
const GIB = 2 ** 30
const WEEK_MS = 7 * 24 * 3_600_000

const settings = {
  placementEnabled: Type.Boolean({
    description: 'Split, merge and move ranges automatically. Commands work either way.',
  }),
  replicas: Type.Integer({
    minimum: 1,
    maximum: 9,
    description: 'Replicas of each range. Rounded down to an odd number, and limited by the number of nodes.',
  }),
  rangeSplitBytes: Type.Integer({
    minimum: 64 * 1024,
    maximum: 16 * GIB,
    description: 'Split ranges that are larger than this.',
  }),
  rangeMergeBytes: Type.Integer({
    minimum: 0,
    maximum: 16 * GIB,
    description: 'Merge idle ranges that are smaller than this; 0: never. At most half of rangeSplitBytes.',
  }),
  rangeMergeCooldownMs: Type.Integer({
    minimum: 0,
    maximum: WEEK_MS,
    description: 'Time after a split or merge before the range may be merged automatically.',
  }),
  rangeSplitLoadPerSec: Type.Integer({
    minimum: 0,
    maximum: 10_000_000,
    description:
      'Split ranges with more reads and writes per second than this, if their leader is busy and another machine or core has room; 0: never.',
  }),
  deadNodeAfterMs: Type.Integer({
    minimum: 1_000,
    maximum: WEEK_MS,
    description: 'Replace the replicas of a node after this time without contact.',
  }),
  movesPerNodeMax: Type.Integer({
    minimum: 1,
    maximum: 64,
    description: 'Maximum concurrent replica moves to or from one node.',
  }),
  snapshotBytesPerSecMax: Type.Integer({
    minimum: 64 * 1024,
    maximum: 10 * GIB,
    description: 'Maximum bandwidth that one node uses to send Raft snapshots.',
  }),
  balanceTolerance: Type.Number({
    minimum: 0,
    maximum: 1,
    description: 'Imbalance between nodes that triggers a move: 0.05 is 5 %.',
  }),
  watchHistoryMs: Type.Integer({
    minimum: 1_000,
    maximum: 7 * 86_400_000,
    description: 'How long stores keep the changes of watched spans.',
  }),
  watchHistoryBytesMax: Type.Integer({
    minimum: 64 * 1024,
    maximum: 64 * GIB,
    description: 'Maximum size of these changes on one store.',
  }),
}

export const ClusterSettingsSchema = StrictObject(settings)
export type ClusterSettings = Readonly<Static<typeof ClusterSettingsSchema>>

export const SettingsPatchSchema = Type.Partial(ClusterSettingsSchema, { additionalProperties: false })
