// How often an idle node, watch or connection shows that it is alive, and how long the other side
// waits for that.

import { assertShorter } from './assert-shorter.js'

/** How often a node or client reports its snapshots to the oracle. */
export const ORACLE_REPORT_INTERVAL_MS = 1_000
/** The interval of all routine timers in idle mode, including that of these reports. */
export const IDLE_INTERVAL_MS = 4_000
/**
 * The oracle forgets a reporter without snapshots after this silence. It is short because a stalled
 * safe point makes writes much more expensive.
 */
export const SILENT_EMPTY_REPORTER_MS = 5_000
// The oracle forgets neither a busy node nor an idle one. No other timeout that a routine timer
// satisfies is shorter.
assertShorter(ORACLE_REPORT_INTERVAL_MS, SILENT_EMPTY_REPORTER_MS)
assertShorter(IDLE_INTERVAL_MS, SILENT_EMPTY_REPORTER_MS)

/** A watch asks each of its spans for changes this often, even without a notification. */
export const WATCH_REFRESH_MS = 10_000
/** How much history of changes a store keeps even when space is short. */
export const WATCH_HISTORY_MS_MIN = 15_000
// A lack of space ends no watch of a quiet span.
assertShorter(WATCH_REFRESH_MS, WATCH_HISTORY_MS_MIN)

/** Common proxies close a silent connection after this long. */
const PROXY_IDLE_MS = 60_000
/** How long a node keeps an idle HTTP connection open. */
export const HTTP_KEEP_ALIVE_MS = 65_000
// A proxy closes an idle connection before the node does.
assertShorter(PROXY_IDLE_MS, HTTP_KEEP_ALIVE_MS)

/** How often a watch over HTTP reports its progress by default. */
export const WATCH_PROGRESS_MS = 10_000
// A proxy does not close a quiet watch.
assertShorter(WATCH_PROGRESS_MS, PROXY_IDLE_MS)

/** The `watch` command gives up on a node after this silence. */
export const WATCH_COMMAND_SILENCE_MS = 35_000
// One late report of progress does not end the command's watch.
assertShorter(2 * WATCH_PROGRESS_MS, WATCH_COMMAND_SILENCE_MS)
