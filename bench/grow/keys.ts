import { KEY_KINDS } from '../support/keys.js'

export const KEY_BYTES = 16

/** The key of the i-th entry of a load. */
export const KEY_ORDERS = {
  /** As in an import or a time series. A batch usually goes to one range. */
  ascending: KEY_KINDS.user,
  /** As with hashes or UUIDs. Every batch is a transaction over all ranges. */
  random: (i) => hex(Math.imul(i, 2_654_435_761) >>> 0) + hex(i),
}

function hex(number) {
  return number.toString(16).padStart(KEY_BYTES / 2, '0')
}
