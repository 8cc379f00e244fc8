// Refuses a key or value before its encoding fills the memory. These checks use a lower bound of the
// encoded size, and `keyOf` and `storedValueOf` check the exact one later.
import { Buffer } from 'node:buffer'
import { CordilleraError } from '@cordillera/base'
import { KEY_BYTES_MAX, VALUE_BYTES_MAX } from '@cordillera/ranges'

/** Unlike `Object.hasOwn`, V8 optimizes this away in a `for … in` loop. */
const isOwn = Object.prototype.hasOwnProperty
/** The levels of nesting that are measured. More could overflow the stack. */
const DEPTH_MAX = 256

/** Throws `VALUE_TOO_LARGE` if no value may have so many bytes. */
export function refuseOversized(bytesMin: number): void {
  // NaN passes.
  if (!(bytesMin > VALUE_BYTES_MAX)) return
  const detail = `a value can have at most ${VALUE_BYTES_MAX} bytes, and a key ${KEY_BYTES_MAX}; the holes of a sparse array count too`
  throw new CordilleraError('VALUE_TOO_LARGE', { detail })
}

/**
 * Returns at most the length of `JSON.stringify(data)`, and stops above `VALUE_BYTES_MAX`. Returns
 * NaN for a cycle or for deep nesting, which are left to the encoding.
 */
export function jsonBytesMin(data: unknown, ancestors: object[] = []): number {
  if (typeof data === 'string') return data.length
  if (typeof data !== 'object' || data === null) return 0
  if (typeof (data as { toJSON?: unknown }).toJSON === 'function') return Buffer.isBuffer(data) ? data.length : 0
  if (ArrayBuffer.isView(data)) return (data as Uint8Array).length ?? 0
  if (ancestors.length === DEPTH_MAX || ancestors.includes(data)) return Number.NaN
  ancestors.push(data)
  let bytes = 1
  if (Array.isArray(data)) {
    // Each member has at least a digit and a comma.
    bytes += 2 * data.length
    for (let i = 0; i < data.length && bytes <= VALUE_BYTES_MAX; i++) bytes += jsonBytesMin(data[i], ancestors)
  } else {
    // V8 makes this loop faster than one over `Object.values`.
    for (const name in data) {
      if (bytes <= VALUE_BYTES_MAX && isOwn.call(data, name))
        bytes += jsonBytesMin((data as Record<string, unknown>)[name], ancestors)
    }
  }
  ancestors.pop()
  return bytes
}
