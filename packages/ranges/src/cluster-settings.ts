const GIB = 2 ** 30
const WEEK_MS = 7 * 24 * 3_600_000

/**
 * The default, the bounds and the meaning of each cluster-wide setting. The table is plain data, so
 * the engine can read it without loading the schemas that `api` builds from it.
 */
export const CLUSTER_SETTINGS = {
  placementEnabled: {
    type: 'boolean',
    default: true,
    description: 'Split, merge and move ranges automatically. Drains and commands on ranges work either way.',
  },
  replicas: {
    type: 'integer',
    // The fewest replicas that survive the loss of a node.
    default: 3,
    minimum: 1,
    maximum: 9,
    description:
      'Replicas of each range. An odd number, which the number of nodes limits. Going down to 1 needs force.',
  },
  leadersIn: {
    type: 'string',
    default: '',
    maxLength: 1_000,
    description:
      'Keep leaders in the first of these localities that is available, such as "zone=a zone=b"; empty: anywhere.',
  },
  rangeSplitBytes: {
    type: 'integer',
    // A range moves in about two seconds at the default speed. Smaller ones mean more groups.
    default: 64 << 20,
    minimum: 64 * 1024,
    maximum: 16 * GIB,
    description: 'Split ranges that are larger than this.',
  },
  rangeMergeBytes: {
    type: 'integer',
    // A merged range has at most half of the split size, so it does not split again soon.
    default: 16 << 20,
    minimum: 0,
    maximum: 16 * GIB,
    description:
      'Merge ranges that are smaller than this, if their load allows it; 0: never. At most half of rangeSplitBytes.',
  },
  rangeMergeCooldownMs: {
    type: 'integer',
    // A lull of a few minutes must not undo a split for load.
    default: 300_000,
    minimum: 0,
    maximum: WEEK_MS,
    description: 'Time after a split before its parts may merge automatically.',
  },
  rangeSplitLoadPerSec: {
    type: 'integer',
    // One core serves far more, so splitting a quieter range would relieve nothing.
    default: 250,
    minimum: 0,
    maximum: 10_000_000,
    description:
      'Split ranges with more requests per second than this, if that relieves a full CPU, link or disk. 256 bytes also count as one request; 0: never.',
  },
  rangeSplitEagerly: {
    type: 'boolean',
    default: false,
    description:
      'Split ranges above rangeSplitLoadPerSec until each node can lead a part, and balance only the load of leaders. This shows splits on one machine, but it can cost speed.',
  },
  deadNodeAfterMs: {
    type: 'integer',
    // Outlasts a restart or a reboot, which must not cause a copy of all of a node's data.
    default: 300_000,
    minimum: 1_000,
    maximum: WEEK_MS,
    description: 'Replace the replicas of a node after this time without contact.',
  },
  movesPerNodeMax: {
    type: 'integer',
    // One snapshot can be sent while another is installed. More would share the same bandwidth.
    default: 2,
    minimum: 1,
    maximum: 64,
    description: 'Maximum concurrent replica moves to or from one node.',
  },
  snapshotBytesPerSecMax: {
    type: 'integer',
    // About a quarter of a link of 1 Gbit/s, which leaves the rest to requests.
    default: 32 << 20,
    minimum: 64 * 1024,
    maximum: 10 * GIB,
    description: 'Maximum bandwidth that one node uses to copy replicas. Repairs may always use 32 MiB/s.',
  },
  balanceTolerance: {
    type: 'number',
    // A tighter band would cause moves for noise, and a wider one would leave capacity unused.
    default: 0.1,
    minimum: 0,
    maximum: 1,
    description: 'Imbalance in replicas, data, leaders or load that triggers a move: 0.05 is 5 %.',
  },
  rebalancePausedUntilMs: {
    type: 'integer',
    default: 0,
    minimum: 0,
    maximum: Number.MAX_SAFE_INTEGER,
    description: 'The end of a pause, in ms since 1970; the maximum: no end. Set by rebalance pause and resume.',
  },
  watchHistoryMs: {
    type: 'integer',
    default: 600_000,
    minimum: 1_000,
    maximum: WEEK_MS,
    description: 'How long stores keep the changes of watched spans.',
  },
  watchHistoryBytesMax: {
    type: 'integer',
    default: GIB,
    minimum: 64 * 1024,
    maximum: 64 * GIB,
    description: 'Maximum size of these changes on one store.',
  },
} as const

type Table = typeof CLUSTER_SETTINGS
type Values = { boolean: boolean; integer: number; number: number; string: string }
export type ClusterSettings = {
  readonly [Name in keyof Table]: Values[Table[Name]['type']]
}

export const DEFAULT_SETTINGS = Object.fromEntries(
  Object.entries(CLUSTER_SETTINGS).map(([name, setting]) => [name, setting.default]),
) as ClusterSettings

/** The defaults of the settings that limit each store's history of changes. */
export const WATCH_HISTORY = {
  watchHistoryMs: DEFAULT_SETTINGS.watchHistoryMs,
  watchHistoryBytesMax: DEFAULT_SETTINGS.watchHistoryBytesMax,
}
