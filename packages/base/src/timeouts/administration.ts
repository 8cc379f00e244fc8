// The timeouts of an administrator's commands, from the placement driver up to the console.

import { assertShorter } from './assert-shorter.js'
import { ELECTION_TIMEOUT_MS_MAX } from './elections.js'
import { REQUEST_TIMEOUT_MS } from './requests.js'

/** How long a node waits for the placement driver to answer a command. */
export const DRIVER_COMMAND_MS = 8_000

/** The longest that one command waits for an operator to end. The caller then repeats it. */
export const OPERATOR_AWAIT_MS_MAX = 5_000
// Waiting for an operator does not time out the command.
assertShorter(OPERATOR_AWAIT_MS_MAX, DRIVER_COMMAND_MS)

/** The limit for one attempt of an operator. It notices a cancellation only between attempts. */
export const OPERATOR_ATTEMPT_MS = 5_000
/** The pause between two attempts, which keeps a failing step from spinning. */
export const OPERATOR_PAUSE_MS = 300
/** How long a command waits for a conflicting operator. */
export const OPERATOR_CONFLICT_WAIT_MS = 6_000
// A command waits until a cancelled operator has ended its attempt.
assertShorter(OPERATOR_ATTEMPT_MS + OPERATOR_PAUSE_MS, OPERATOR_CONFLICT_WAIT_MS)
// A command reports the conflict before it times out.
assertShorter(OPERATOR_CONFLICT_WAIT_MS, DRIVER_COMMAND_MS)

/** How long a split looks for the leader of its range. */
export const SPLIT_LEADER_SEARCH_MS = 3_000
// A split waits out an election.
assertShorter(ELECTION_TIMEOUT_MS_MAX, SPLIT_LEADER_SEARCH_MS)
// The search does not time out the command.
assertShorter(SPLIT_LEADER_SEARCH_MS, DRIVER_COMMAND_MS)

/** How long a node collects the reports of the others for `doctor`. */
export const DOCTOR_COLLECT_MS = 3_000
/** How long `doctor` waits for that node. It asks silent ones in the rest of its five seconds. */
export const DOCTOR_ANSWER_MS = 3_500
// The command waits until the node has collected the reports.
assertShorter(DOCTOR_COLLECT_MS, DOCTOR_ANSWER_MS)

/** How long the console waits for a node. */
export const CONSOLE_TIMEOUT_MS = 30_000
// The console shows the node's own error, which names the cause, instead of a timeout. A node may
// wait twice for the driver.
assertShorter(REQUEST_TIMEOUT_MS, CONSOLE_TIMEOUT_MS)
assertShorter(2 * DRIVER_COMMAND_MS, CONSOLE_TIMEOUT_MS)

/** A forecast of placement gives up after this long, and reports the work that it has found. */
export const FORECAST_MS_MAX = 25_000
/** How long the console waits for a request that makes a plan. */
export const CONSOLE_PLAN_TIMEOUT_MS = 65_000
// The console waits for both forecasts of a plan.
assertShorter(2 * FORECAST_MS_MAX, CONSOLE_PLAN_TIMEOUT_MS)
