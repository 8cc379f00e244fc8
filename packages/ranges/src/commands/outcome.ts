import { assert, type Version } from '@cordillera/base'
import { COUNTER_BOUND } from '../limits.js'

/**
 * The result of a command. A positive number is the version that it wrote, or for an `add` a
 * {@link counterOutcome}. Anything else means that it wrote nothing: either a constant below or a
 * {@link mismatchOutcome}.
 */
export type OutcomeCode = number

/**
 * The failures that have a code of their own. The position gives the code, so only append. The
 * compiler then asks for the new one's error, in the router and in the metrics of `connect()`.
 */
const FAILURES = [
  'expired',
  'reused',
  'table-full',
  'locked',
  'aborted',
  'forgotten',
  'unreadable',
  'reserved',
  'too-late',
  'not-an-integer',
  'too-large',
  'out-of-bounds',
] as const

function codeOf(failure: (typeof FAILURES)[number]): OutcomeCode {
  return Number.MIN_SAFE_INTEGER + FAILURES.indexOf(failure)
}

/** The session has moved on, so the range no longer knows whether the operation ran. */
export const OUTCOME_EXPIRED = codeOf('expired')
/** The idempotency id was used for another request. */
export const OUTCOME_REUSED = codeOf('reused')
/** The range has no room for more intents. */
export const OUTCOME_TABLE_FULL = codeOf('table-full')
/** A key has an intent. This outcome is not recorded, so a retry may succeed. */
export const OUTCOME_LOCKED = codeOf('locked')
export const OUTCOME_ABORTED = codeOf('aborted')
/**
 * The range may have forgotten an earlier copy. If no earlier copy can have reached the log, the
 * operation can safely be sent again with a later `sentAfter`. This outcome is not recorded.
 */
export const OUTCOME_FORGOTTEN = codeOf('forgotten')

/** A condition could not be checked because the stored value is damaged. */
export const OUTCOME_UNREADABLE = codeOf('unreadable')
/** Like {@link OUTCOME_LOCKED}, but a key is reserved. Only leaders answer this, without the log. */
export const OUTCOME_RESERVED = codeOf('reserved')
/** The command's version was not below the `before` of its guard. */
export const OUTCOME_TOO_LATE = codeOf('too-late')
/** An `add` found a value that is not a counter, or its sum is none. */
export const OUTCOME_NOT_AN_INTEGER = codeOf('not-an-integer')
/** A `touch` found a value above `MODIFIED_BYTES_MAX`. */
export const OUTCOME_TOO_LARGE = codeOf('too-large')
/** The sum of an `add` is below its `min` or above its `max`. */
export const OUTCOME_OUT_OF_BOUNDS = codeOf('out-of-bounds')

export function outcomeKind(outcome: OutcomeCode) {
  if (outcome > 0) return 'written'
  const failure = outcome < MISMATCH_AT ? FAILURES[outcome - Number.MIN_SAFE_INTEGER] : undefined
  if (failure !== undefined) return failure === 'reserved' ? 'locked' : failure
  if (positionOfNotAnInteger(outcome) !== undefined) return 'not-an-integer'
  if (positionOfOutOfBounds(outcome) !== undefined) return 'out-of-bounds'
  return expiryOfOutcome(outcome) === undefined ? 'mismatch' : 'expiring'
}

/** A condition failed against this version of the key; 0 for "absent". */
export function mismatchOutcome(newest: Version): OutcomeCode {
  return 0 - newest
}

/** The outcome of an `add` is its sum, so that a retry gets the same one. It is not a timestamp. */
export function counterOutcome(sum: number): OutcomeCode {
  return sum + COUNTER_BOUND
}

export function counterOf(outcome: OutcomeCode): number {
  return outcome - COUNTER_BOUND
}

export { readSigned as readOutcome, writeSigned as writeOutcome } from '../codec.js'

/** Leaves room for the failures of later releases, because stored outcomes fix this number. */
const MISMATCH_AT = Number.MIN_SAFE_INTEGER + 256
/** A batch has fewer mutations than this. */
const POSITIONS_MAX = 2 ** 23
const NOT_AN_INTEGER_AT = MISMATCH_AT + POSITIONS_MAX

/**
 * The condition of a step's mutation at this position failed. An outcome has no room for both the
 * position and the version, so this one is used only if `firstRefusing` would blame another key.
 */
export function mismatchAtOutcome(position: number): OutcomeCode {
  return MISMATCH_AT + position
}

/** Returns undefined unless the outcome is a {@link mismatchAtOutcome}. */
export function positionOfMismatch(outcome: OutcomeCode): number | undefined {
  return outcome >= MISMATCH_AT && outcome < MISMATCH_AT + POSITIONS_MAX ? outcome - MISMATCH_AT : undefined
}

/** Like {@link OUTCOME_NOT_AN_INTEGER}, for a step's mutation at this position. */
export function notAnIntegerAtOutcome(position: number): OutcomeCode {
  return NOT_AN_INTEGER_AT + position
}

/** Returns undefined unless the outcome is a {@link notAnIntegerAtOutcome}. */
export function positionOfNotAnInteger(outcome: OutcomeCode): number | undefined {
  return outcome >= NOT_AN_INTEGER_AT && outcome < EXPIRING ? outcome - NOT_AN_INTEGER_AT : undefined
}

const EXPIRING = NOT_AN_INTEGER_AT + POSITIONS_MAX
/** About the year 2112, where timestamps end. A later expiry is never reached. */
export const EXPIRY_REACHABLE_MAX: Version = 2 ** 52 - 2 ** 25

const OUT_OF_BOUNDS_AT = EXPIRING + EXPIRY_REACHABLE_MAX

/** Like {@link OUTCOME_OUT_OF_BOUNDS}, for a step's mutation at this position. */
export function outOfBoundsAtOutcome(position: number): OutcomeCode {
  return OUT_OF_BOUNDS_AT + position
}

/** Returns undefined unless the outcome is an {@link outOfBoundsAtOutcome}. */
export function positionOfOutOfBounds(outcome: OutcomeCode): number | undefined {
  const position = outcome - OUT_OF_BOUNDS_AT
  return position >= 0 && position < POSITIONS_MAX ? position : undefined
}

// From the lowest number up, the negative outcomes are failures, positions, expiries, the positions
// of bounds, and versions.
assert(Number.MIN_SAFE_INTEGER + FAILURES.length <= MISMATCH_AT, 'the codes of failures stay below the positions')
assert(OUT_OF_BOUNDS_AT + POSITIONS_MAX <= mismatchOutcome(EXPIRY_REACHABLE_MAX), 'all others stay below the versions')

/**
 * A condition of a lock step holds only until this expiry. The coordinator must repeat the step
 * with a `before` that is no later. This outcome is not recorded.
 */
export function expiringOutcome(expiresAt: Version): OutcomeCode {
  return EXPIRING + expiresAt
}

/** Returns undefined unless the outcome is an {@link expiringOutcome}. */
export function expiryOfOutcome(outcome: OutcomeCode): Version | undefined {
  return outcome >= EXPIRING && outcome < EXPIRING + EXPIRY_REACHABLE_MAX ? outcome - EXPIRING : undefined
}
