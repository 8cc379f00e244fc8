import { Buffer } from 'node:buffer'
import { asBuffer, unpooledCopy } from '@cordillera/base'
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

/** Returns the value after an addition, or undefined if the old value or the sum is no counter. */
export function addToCounter(
  old: { readonly value: Uint8Array | undefined } | undefined,
  by: number,
): Uint8Array | undefined {
  const sum = (old === undefined ? 0 : parseCounter(old.value)) + by
  return isCounter(sum) ? encodeCounter(sum) : undefined
}
