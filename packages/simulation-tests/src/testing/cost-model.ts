/**
 * The CPU time of a node's work, in milliseconds of a whole core, including garbage collection and
 * flushes. The figures are rough ones from small, crowded nodes. They give placement a plausible
 * load to act on, and predict no throughput.
 */
export const COSTS = {
  /** Timers and heartbeats, per second. */
  idle: 16,
  /** Pings, per second and other node. */
  peer: 1.2,
  write: { leaderBatch: 1.3, leader: 0.014, followerBatch: 0.8, follower: 0.0115 },
  read: { leaderBatch: 1, leader: 0.016 },
  /** One request and its reply at the receiver: for timestamps, or to confirm a leadership. */
  exchange: 0.3,
}

/** Each node's fraction of a core. */
export const CORES = 0.15
/** A rested node runs at full speed until it has used the quota of one scheduler period. */
export const BURST_MS = 15
/** From a write to the log until it is durable. */
export const SYNC_MS = 2
