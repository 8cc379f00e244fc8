import type { ByteReader, ByteWriter, Version } from '@cordillera/base'

/**
 * What a command came to, as one number: a version (> 0), when it wrote; otherwise it did not, and the number is 0 or
 * negative: one of the constants here, or the key's newest version, negated (0: the key was absent), against which a
 * condition failed.
 */
export type OutcomeCode = number

/** The session has moved on: whether the operation took effect earlier is not known any more. */
export const OUTCOME_EXPIRED: OutcomeCode = Number.MIN_SAFE_INTEGER
/** The idempotency id was used for another request. */
export const OUTCOME_REUSED: OutcomeCode = Number.MIN_SAFE_INTEGER + 1
/** The range remembers as many operations as it may; nothing was written. */
export const OUTCOME_TABLE_FULL: OutcomeCode = Number.MIN_SAFE_INTEGER + 2
/** A transaction that is not decided has locked a key of the command; nothing was written, nor is it remembered. */
export const OUTCOME_LOCKED: OutcomeCode = Number.MIN_SAFE_INTEGER + 3
/** The transaction was aborted: it never takes effect. */
export const OUTCOME_ABORTED: OutcomeCode = Number.MIN_SAFE_INTEGER + 4
/**
 * The range may have forgotten an earlier copy of the operation. Nothing was written or remembered
 * now. If no earlier copy can have reached the range's log, the operation can safely be sent again
 * with a later `sentAfter`.
 */
export const OUTCOME_FORGOTTEN: OutcomeCode = Number.MIN_SAFE_INTEGER + 5

/** A condition could not be checked because the key's stored value cannot be read; nothing was written. */
export const OUTCOME_UNREADABLE: OutcomeCode = Number.MIN_SAFE_INTEGER + 6

export type OutcomeKind =
  | 'written'
  | 'mismatch'
  | 'expired'
  | 'reused'
  | 'memory-full'
  | 'locked'
  | 'aborted'
  | 'forgotten'
  | 'unreadable'

export function outcomeKind(outcome: OutcomeCode): OutcomeKind {
  if (outcome > 0) return 'written'
  if (outcome === OUTCOME_EXPIRED) return 'expired'
  if (outcome === OUTCOME_REUSED) return 'reused'
  if (outcome === OUTCOME_TABLE_FULL) return 'memory-full'
  if (outcome === OUTCOME_LOCKED) return 'locked'
  if (outcome === OUTCOME_FORGOTTEN) return 'forgotten'
  if (outcome === OUTCOME_UNREADABLE) return 'unreadable'
  return outcome === OUTCOME_ABORTED ? 'aborted' : 'mismatch'
}

/** A condition failed against this version of the key; 0 for "absent". */
export function mismatchOutcome(newest: Version): OutcomeCode {
  return 0 - newest
}

/** `u8 negative, varint magnitude`. */
export function writeOutcome(writer: ByteWriter, outcome: OutcomeCode): void {
  writer.u8(outcome < 0 ? 1 : 0).varint(Math.abs(outcome))
}

export function readOutcome(reader: ByteReader): OutcomeCode {
  const isNegative = reader.u8() === 1
  const magnitude = reader.varint()
  return isNegative ? 0 - magnitude : magnitude
}
