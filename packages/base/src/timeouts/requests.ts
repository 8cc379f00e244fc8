// The timeout of a user's request, and the waits that must fit into it.

import { assertShorter } from './assert-shorter.js'
import { ELECTION_TIMEOUT_MS_MAX, LEADER_HANDOVER_MS, SLOW_SYNC_MS } from './elections.js'

/** The default timeout of a request over HTTP. */
export const REQUEST_TIMEOUT_MS = 5_000
// A request survives the election of a new leader.
assertShorter(ELECTION_TIMEOUT_MS_MAX, REQUEST_TIMEOUT_MS)
// A node reports a lost leader before its requests time out.
assertShorter(LEADER_HANDOVER_MS, REQUEST_TIMEOUT_MS)

/** After this long without a reply, a sender looks for another leader. */
export const SILENT_LEADER_MS = 1_000
// A slow sync does not make the sender give up on the leader.
assertShorter(SLOW_SYNC_MS, SILENT_LEADER_MS)
// The sender has time to try another node.
assertShorter(SILENT_LEADER_MS, REQUEST_TIMEOUT_MS)

/** The oracle refuses requests while its replies wait this long. */
export const ORACLE_WAIT_MS_MAX = 500
// A busy oracle refuses a request before its caller gives up on the node.
assertShorter(ORACLE_WAIT_MS_MAX, SILENT_LEADER_MS)

/** The longest time that a reservation keeps other writers off its keys. */
export const RESERVATION_MS_MAX = 2_000
// A reservation alone fails no write.
assertShorter(RESERVATION_MS_MAX, REQUEST_TIMEOUT_MS)

/** While it validates reads, a transaction's coordinator shows this often that it is alive. */
export const TRANSACTION_HEARTBEAT_MS = 500
/** A transaction counts as abandoned after this long without a sign of its coordinator. */
export const ABANDONED_TRANSACTION_MS = 3_000
// Neither one late heartbeat nor an election makes a transaction count as abandoned.
assertShorter(2 * TRANSACTION_HEARTBEAT_MS, ABANDONED_TRANSACTION_MS)
assertShorter(ELECTION_TIMEOUT_MS_MAX, ABANDONED_TRANSACTION_MS)
// A dead coordinator blocks its keys for this long, and a request outlasts that.
assertShorter(ABANDONED_TRANSACTION_MS, REQUEST_TIMEOUT_MS)
