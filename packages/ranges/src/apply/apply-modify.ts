import { Buffer } from 'node:buffer'
import { asBuffer, type Key, unpooledCopy, type Version } from '@cordillera/base'
import { MvccWrite, TtlRenewalWrite } from '../commands/mvcc-write.js'
import {
  counterOutcome,
  mismatchOutcome,
  OUTCOME_NOT_AN_INTEGER,
  OUTCOME_TOO_LARGE,
  type OutcomeCode,
} from '../commands/outcome.js'
import type { ModifyStep } from '../commands/transaction-command.js'
import type { WriteGuard } from '../commands/write-guard.js'
import { type Expiring, expiryOf, isExpired } from '../data/expiry.js'
import { isCounter, MODIFIED_BYTES_MAX } from '../limits.js'
import { failedGuard, type TransactionApplyView, UNREADABLE } from './apply-transaction.js'

/** The value that an `add` or a `touch` finds. */
export interface ValueToModify extends Expiring {
  /** `UNREADABLE` if the value is damaged. */
  readonly version: Version
  /** May be left out if it is larger than `MODIFIED_BYTES_MAX`. */
  readonly value: Uint8Array | undefined
}

/** Turns an `add` or a `touch` into an ordinary write at the command's `version`. */
export function applyModify(
  view: TransactionApplyView,
  step: ModifyStep,
  stored: ValueToModify | undefined,
  { key, version, guard }: { readonly key: Key; readonly version: Version; readonly guard: WriteGuard | undefined },
): OutcomeCode {
  // An `add` keeps the old expiry, which must be above the new version.
  const old = stored === undefined || isExpired(stored, version) ? undefined : stored
  if (guard !== undefined || old?.version === UNREADABLE) {
    const failure = failedGuard(guard ?? {}, old?.version ?? 0, () => view.absentSince(key))
    if (failure !== undefined) return failure
  }
  const value = old?.value !== undefined && old.value.length <= MODIFIED_BYTES_MAX ? old.value : undefined
  if (step.step === 'touch') {
    if (old === undefined) return mismatchOutcome(0)
    if (value === undefined) return OUTCOME_TOO_LARGE
    view.write(new TtlRenewalWrite(key, version, value, 0, value.length, expiryOf(version, step.ttlMs)))
    return version
  }
  const sum = (old === undefined ? 0 : parseCounter(value)) + step.by
  if (!isCounter(sum)) return OUTCOME_NOT_AN_INTEGER
  const text = unpooledCopy(Buffer.from(String(sum), 'latin1'))
  view.write(MvccWrite.of(key, version, text, old === undefined ? step.ttlMs : undefined, old?.expiresAt))
  return counterOutcome(sum)
}

const INTEGER = /^(0|-?[1-9]\d{0,15})$/

/** Returns NaN unless the value is the decimal text of a counter. */
function parseCounter(value: Uint8Array | undefined): number {
  const text = value === undefined ? '' : asBuffer(value).toString('latin1')
  return INTEGER.test(text) && isCounter(Number(text)) ? Number(text) : Number.NaN
}
