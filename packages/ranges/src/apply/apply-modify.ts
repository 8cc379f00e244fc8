import type { Key, Version } from '@cordillera/base'
import { MvccWrite, TtlRenewalWrite } from '../commands/mvcc-write.js'
import {
  counterOutcome,
  mismatchOutcome,
  OUTCOME_NOT_AN_INTEGER,
  OUTCOME_OUT_OF_BOUNDS,
  OUTCOME_TOO_LARGE,
  type OutcomeCode,
} from '../commands/outcome.js'
import type { ModifyStep } from '../commands/transaction-command.js'
import type { WriteGuard } from '../commands/write-guard.js'
import { encodeCounter, sumOf } from '../data/counter.js'
import { expiryOf } from '../data/expiry.js'
import { MODIFIED_BYTES_MAX } from '../limits.js'
import { failedGuard, liveValueOf, type TransactionApplyView, UNREADABLE } from './apply-transaction.js'

/** Turns an `add` or a `touch` into an ordinary write at the command's `version`. */
export function applyModify(
  view: TransactionApplyView,
  step: ModifyStep,
  { key, version, guard }: { readonly key: Key; readonly version: Version; readonly guard: WriteGuard | undefined },
): OutcomeCode {
  const old = liveValueOf(view, key, version)
  if (guard !== undefined || old?.version === UNREADABLE) {
    const failure = failedGuard(guard ?? {}, old?.version ?? 0, () => view.absentSince(key))
    if (failure !== undefined) return failure
  }
  if (step.step === 'touch') {
    const value = old?.value !== undefined && old.value.length <= MODIFIED_BYTES_MAX ? old.value : undefined
    if (old === undefined) return mismatchOutcome(0)
    if (value === undefined) return OUTCOME_TOO_LARGE
    view.write(new TtlRenewalWrite(key, version, value, 0, value.length, expiryOf(version, step.ttlMs)))
    return version
  }
  const sum = sumOf(old, step)
  if (sum === 'not-an-integer') return OUTCOME_NOT_AN_INTEGER
  if (sum === 'out-of-bounds') return OUTCOME_OUT_OF_BOUNDS
  const text = encodeCounter(sum)
  view.write(MvccWrite.of(key, version, text, old === undefined ? step.ttlMs : undefined, old?.expiresAt))
  return counterOutcome(sum)
}
