// Raft's timers, and the timeouts that depend on how long an election takes.

import { assertShorter } from './assert-shorter.js'

/** The resolution of Raft's timers. Each tick visits all awake groups, so shorter ones cost CPU. */
export const RAFT_TICK_MS = 100
/**
 * A follower campaigns after it has heard nothing for one to two times this long. A longer timeout
 * prolongs outages, and a shorter one mistakes a pause for one.
 */
export const ELECTION_TIMEOUT_TICKS = 10
/** How often a leader sends heartbeats. */
export const RAFT_HEARTBEAT_TICKS = 3
// One lost heartbeat starts no election.
assertShorter(2 * RAFT_HEARTBEAT_TICKS, ELECTION_TIMEOUT_TICKS)

export const ELECTION_TIMEOUT_MS_MIN = ELECTION_TIMEOUT_TICKS * RAFT_TICK_MS
export const ELECTION_TIMEOUT_MS_MAX = 2 * ELECTION_TIMEOUT_MS_MIN

/** A sync counts as slow after this long, which is more than a good disk takes under load. */
export const SLOW_SYNC_MS = 250
// A disk counts as slow before it costs its node an election.
assertShorter(SLOW_SYNC_MS, ELECTION_TIMEOUT_MS_MIN)

/** The longest pause of a sender that looks for a range's leader. */
export const LEADER_BACKOFF_MS_MAX = 250
// A request finds a new leader soon after it has won.
assertShorter(LEADER_BACKOFF_MS_MAX, ELECTION_TIMEOUT_MS_MIN)

/** The least time between two attempts to transfer a range's leadership. */
export const LEADER_TRANSFER_INTERVAL_MS = 3_000
// A failing transfer blocks writes for an election timeout. The range serves them between two.
assertShorter(ELECTION_TIMEOUT_MS_MIN, LEADER_TRANSFER_INTERVAL_MS)

/** A draining node gives up once its transfers have made no progress for this long. */
export const DRAIN_STUCK_MS = 1_500
// After one transfer has timed out, a second one can succeed.
assertShorter(ELECTION_TIMEOUT_MS_MIN, DRAIN_STUCK_MS)

/** The oracle counts as silent once a node has waited this long for it. */
export const SILENT_ORACLE_MS = 4_000
// An election in the system range is no such silence.
assertShorter(ELECTION_TIMEOUT_MS_MAX, SILENT_ORACLE_MS)

/** How long a node that has lost a range's leader stays ready, while it looks for the next. */
export const LEADER_HANDOVER_MS = 3_000
// A node stays ready during an election.
assertShorter(ELECTION_TIMEOUT_MS_MAX, LEADER_HANDOVER_MS)

/** How long the lock step of a transaction waits for a leader. It blocks other keys meanwhile. */
export const LOCK_STEP_LEADERLESS_MS = 3_000
// The transaction waits out an election, but not much more.
assertShorter(ELECTION_TIMEOUT_MS_MAX, LOCK_STEP_LEADERLESS_MS)

/** The metrics count a replica as without a leader after this long. */
export const LEADERLESS_REPLICA_MS = 10_000
// An ordinary election does not show there.
assertShorter(ELECTION_TIMEOUT_MS_MAX, LEADERLESS_REPLICA_MS)

/** An etcd watch that requires a leader ends after this long without one. */
export const LEADERLESS_WATCH_MS = 10_000
// An election ends no watch, because Kubernetes would then list everything again.
assertShorter(ELECTION_TIMEOUT_MS_MAX, LEADERLESS_WATCH_MS)
