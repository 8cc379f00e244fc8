import { type Static, Type } from 'typebox'

/**
 * The cluster's settings, each with its unit, bounds and meaning: what `PUT` checks, what the OpenAPI document says and
 * what `cordillera settings show` prints.
 *
 * Bounds here concern one setting alone. What two settings owe to one another (a merge must not call for the next split)
 * is checked where they are merged, by the node.
 */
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
    description: 'Time without splits or load before a range may be merged.',
  }),
  rangeSplitLoadPerSec: Type.Integer({
    minimum: 0,
    maximum: 10_000_000,
    description: 'Split ranges with more reads and writes per second than this; 0: never.',
  }),
  deadNodeAfterMs: Type.Integer({
    minimum: 1_000,
    maximum: WEEK_MS,
    description: 'Replace the replicas of a node after this time without contact.',
  }),
  movesPerNodeMax: Type.Integer({
    minimum: 1,
    maximum: 64,
    description: 'Replicas that move to or from one node at the same time.',
  }),
  snapshotBytesPerSecMax: Type.Integer({
    minimum: 64 * 1024,
    maximum: 10 * GIB,
    description: 'Bandwidth that one node uses to send Raft snapshots.',
  }),
  balanceTolerance: Type.Number({
    minimum: 0,
    maximum: 1,
    description: 'Difference between nodes that starts a move: 0.05 is 5 %.',
  }),
}

export const ClusterSettingsSchema = Type.Object(settings, { additionalProperties: false })
export type ClusterSettings = Readonly<Static<typeof ClusterSettingsSchema>>

/** Any of the settings. */
export const SettingsPatchSchema = Type.Partial(ClusterSettingsSchema, { additionalProperties: false })
export type SettingsPatch = Partial<ClusterSettings>
