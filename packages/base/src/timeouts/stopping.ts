// How long each step of a stop may take, and when a process is killed. The deployment files must
// allow for these times, which `tools/checks/stop-timeouts.test.ts` checks.

import { assertShorter } from './assert-shorter.js'

/** The longest that a stopping node waits for load balancers to notice that it is not ready. */
export const BALANCER_WAIT_MS_MAX = 10_000

/** How long a stopping node waits for its running HTTP requests. */
export const HTTP_GRACE_MS = 5_000
/** How long it then takes at most to hand over the ranges that it leads. */
export const DRAIN_TIMEOUT_MS = 5_000
/** How long it then waits for its directory to close. This is ample for a healthy disk. */
export const DIRECTORY_CLOSE_TIMEOUT_MS = 3_000
/** A node's process gives up on those three steps after this long. */
export const NODE_STOP_TIMEOUT_MS = 15_000
// Each step can run to its own limit.
assertShorter(HTTP_GRACE_MS + DRAIN_TIMEOUT_MS + DIRECTORY_CLOSE_TIMEOUT_MS, NODE_STOP_TIMEOUT_MS)

/** A supervisor kills a process that has not stopped after this long. */
export const SUPERVISOR_STOP_TIMEOUT_MS = 30_000
// The process first leaves its balancers, and then stops or gives up.
assertShorter(BALANCER_WAIT_MS_MAX + NODE_STOP_TIMEOUT_MS, SUPERVISOR_STOP_TIMEOUT_MS)

/** The demo kills a node that has not stopped after this long. */
export const DEMO_STOP_TIMEOUT_MS = 20_000
// The node first stops or gives up by itself.
assertShorter(NODE_STOP_TIMEOUT_MS, DEMO_STOP_TIMEOUT_MS)

/** How long a stopping `backup follow` waits for the last changes. */
export const FOLLOW_LAST_CHANGES_MS = 5_000
/** How long each of its log files, and so also the last, waits for the configuration. */
export const FOLLOW_CONFIG_WAIT_MS = 2_000
/** A backup command exits this long after a signal, even if its job has not ended. */
export const BACKUP_STOP_TIMEOUT_MS = 8_000
/** The default of `docker stop`. */
const DOCKER_STOP_TIMEOUT_MS = 10_000
// The command saves its last changes, and exits before Docker kills it.
assertShorter(FOLLOW_LAST_CHANGES_MS + FOLLOW_CONFIG_WAIT_MS, BACKUP_STOP_TIMEOUT_MS)
assertShorter(BACKUP_STOP_TIMEOUT_MS, DOCKER_STOP_TIMEOUT_MS)
