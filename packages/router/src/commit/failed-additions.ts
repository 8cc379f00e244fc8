import { badRequest, CordilleraError, hasCode, type Key } from '@cordillera/base'
import type { AdditionFailure } from '@cordillera/ranges'

/** In a batch, `where` has the position or the key of the addition. */
export function failedAddition(
  failure: AdditionFailure,
  where: { position?: number | undefined; storedKey?: Key },
): CordilleraError {
  const [code, reason] = FAILED_ADDITIONS[failure]
  const isKnown = where.position !== undefined || where.storedKey !== undefined
  return new CordilleraError(code, { detail: `${reason}; nothing was written`, ...(isKnown && { details: where }) })
}

const FAILED_ADDITIONS = {
  'not-an-integer': [
    'NOT_AN_INTEGER',
    'the stored value is not a decimal integer, or the sum is not between -2^52 and 2^52',
  ],
  'out-of-bounds': ['OUT_OF_BOUNDS', 'the sum would be below "min" or above "max"'],
} as const

export function isFailedAddition(error: unknown): boolean {
  return Object.values(FAILED_ADDITIONS).some(([code]) => hasCode(error, code))
}

/** The bound would be lost, because a command names each key once. */
export function overwrittenBound(): CordilleraError {
  return badRequest('a key is written again after an "add" with "min" or "max"; leave out one of the two writes')
}
