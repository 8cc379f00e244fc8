import type { ByteReader, ByteWriter, Version } from '@cordillera/base'
import { COUNTER_BOUND } from '../limits.js'

/**
 * The result of a command. A positive number is the version that it wrote, or for an `add` a
 * {@link counterOutcome}. Anything else means that it wrote nothing: either a constant below or a
 * {@link mismatchOutcome}.
 */
export type OutcomeCode = number

/** The session has moved on, so the range no longer knows whether the operation ran. */
export const OUTCOME_EXPIRED: OutcomeCode = Number.MIN_SAFE_INTEGER
/** The idempotency id was used for another request. */
export const OUTCOME_REUSED: OutcomeCode = Number.MIN_SAFE_INTEGER + 1
/** The range has no room for more intents. */
export const OUTCOME_TABLE_FULL: OutcomeCode = Number.MIN_SAFE_INTEGER + 2
/** A key has an intent. This outcome is not recorded, so a retry may succeed. */
export const OUTCOME_LOCKED: OutcomeCode = Number.MIN_SAFE_INTEGER + 3
export const OUTCOME_ABORTED: OutcomeCode = Number.MIN_SAFE_INTEGER + 4
/**
 * The range may have forgotten an earlier copy. If no earlier copy can have reached the log, the
 * operation can safely be sent again with a later `sentAfter`. This outcome is not recorded.
 */
export const OUTCOME_FORGOTTEN: OutcomeCode = Number.MIN_SAFE_INTEGER + 5

/** A condition could not be checked because the stored value is damaged. */
export const OUTCOME_UNREADABLE: OutcomeCode = Number.MIN_SAFE_INTEGER + 6
/** Like {@link OUTCOME_LOCKED}, but a key is reserved. Only leaders answer this, without the log. */
export const OUTCOME_RESERVED: OutcomeCode = Number.MIN_SAFE_INTEGER + 7
/** The command's version was not below the `before` of its guard. */
export const OUTCOME_TOO_LATE: OutcomeCode = Number.MIN_SAFE_INTEGER + 8
/** An `add` found a value that is not a counter, or its sum is out of bounds. */
export const OUTCOME_NOT_AN_INTEGER: OutcomeCode = Number.MIN_SAFE_INTEGER + 9
/** A `touch` found a value above `MODIFIED_BYTES_MAX`. */
export const OUTCOME_TOO_LARGE: OutcomeCode = Number.MIN_SAFE_INTEGER + 10

export function outcomeKind(outcome: OutcomeCode) {
  if (outcome > 0) return 'written'
  if (outcome === OUTCOME_EXPIRED) return 'expired'
  if (outcome === OUTCOME_REUSED) return 'reused'
  if (outcome === OUTCOME_TABLE_FULL) return 'table-full'
  if (outcome === OUTCOME_LOCKED || outcome === OUTCOME_RESERVED) return 'locked'
  if (outcome === OUTCOME_FORGOTTEN) return 'forgotten'
  if (outcome === OUTCOME_UNREADABLE) return 'unreadable'
  if (outcome === OUTCOME_TOO_LATE) return 'too-late'
  if (outcome === OUTCOME_NOT_AN_INTEGER) return 'not-an-integer'
  if (outcome === OUTCOME_TOO_LARGE) return 'too-large'
  if (expiryOfOutcome(outcome) !== undefined) return 'expiring'
  return outcome === OUTCOME_ABORTED ? 'aborted' : 'mismatch'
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

export function writeOutcome(writer: ByteWriter, outcome: OutcomeCode): void {
  writer.u8(outcome < 0 ? 1 : 0).varint(Math.abs(outcome))
}

export function readOutcome(reader: ByteReader): OutcomeCode {
  const isNegative = reader.u8() === 1
  const magnitude = reader.varint()
  return isNegative ? 0 - magnitude : magnitude
}

const MISMATCH_AT = Number.MIN_SAFE_INTEGER + 16
/** A command has fewer bytes than this, and so fewer mutations. */
const POSITIONS_MAX = 2 ** 24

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

const EXPIRING = MISMATCH_AT + POSITIONS_MAX
/** About the year 2112, where timestamps end. A later expiry is never reached. */
export const EXPIRY_REACHABLE_MAX: Version = 2 ** 52 - 2 ** 25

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
