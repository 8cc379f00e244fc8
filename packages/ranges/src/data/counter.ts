import { Buffer } from 'node:buffer'
import { asBuffer, badRequest, unpooledCopy } from '@cordillera/base'
import { isCounter } from '../limits.js'

/** The longest value of a counter: a minus sign and 16 digits. */
export const COUNTER_BYTES_MAX = 17

const INTEGER = /^(0|-?[1-9]\d{0,15})$/

/** Returns NaN unless the value is the decimal text of a counter. */
export function parseCounter(value: Uint8Array | undefined): number {
  const text = value === undefined || value.length > COUNTER_BYTES_MAX ? '' : asBuffer(value).toString('latin1')
  return INTEGER.test(text) && isCounter(Number(text)) ? Number(text) : Number.NaN
}

export function encodeCounter(counter: number): Uint8Array {
  return unpooledCopy(Buffer.from(String(counter), 'latin1'))
}

/** The lowest and the highest sum that an addition may leave. */
export interface CounterBounds {
  readonly min?: number | undefined
  readonly max?: number | undefined
}

export interface Addition extends CounterBounds {
  readonly by: number
}

export type AdditionFailure = 'not-an-integer' | 'out-of-bounds'

type OldValue = { readonly value: Uint8Array | undefined } | undefined

export function hasBounds({ min, max }: CounterBounds): boolean {
  return min !== undefined || max !== undefined
}

/** Throws `BAD_REQUEST` for the bounds of a caller that are no counters, or that no sum fits. */
export function checkBounds(min: unknown, max: unknown): CounterBounds {
  if ((min !== undefined && !isCounter(min)) || (max !== undefined && !isCounter(max)))
    throw badRequest('"min" and "max" must be whole numbers between -2^52 and 2^52')
  if (min !== undefined && max !== undefined && min > max) throw badRequest('"min" must not be above "max"')
  return { min, max }
}

/** An absent value counts as 0. */
export function sumOf(old: OldValue, { by, min, max }: Addition): number | AdditionFailure {
  const sum = (old === undefined ? 0 : parseCounter(old.value)) + by
  if ((min !== undefined && sum < min) || (max !== undefined && sum > max)) return 'out-of-bounds'
  return isCounter(sum) ? sum : 'not-an-integer'
}

/** Returns the value after an addition. */
export function addToCounter(old: OldValue, addition: Addition): Uint8Array | AdditionFailure {
  const sum = sumOf(old, addition)
  return typeof sum === 'number' ? encodeCounter(sum) : sum
}

/**
 * Returns one addition that fails if either of the two would, or undefined if its numbers get too
 * large. The earlier bounds hold for the earlier sum, so they move by the later amount.
 */
export function joinAdditions(earlier: Addition, later: Addition): Addition | undefined {
  const tighter = (pick: typeof Math.max, first: number | undefined, second: number | undefined) =>
    first === undefined ? second : pick(first + later.by, second ?? first + later.by)
  const by = earlier.by + later.by
  const min = tighter(Math.max, earlier.min, later.min)
  const max = tighter(Math.min, earlier.max, later.max)
  return isCounter(by) && Number.isSafeInteger(min ?? 0) && Number.isSafeInteger(max ?? 0)
    ? { by, min, max }
    : undefined
}
