// Refuses a key or value before its encoding fills the memory. These checks use a lower bound of the
// encoded size, and `keyOf` and `storedValueOf` check the exact one later.
import { CordilleraError } from '@cordillera/base'
import { KEY_BYTES_MAX, VALUE_BYTES_MAX } from '@cordillera/ranges'

/** Throws `VALUE_TOO_LARGE` if no value may have so many bytes. */
export function refuseOversized(bytesMin: number): void {
  // NaN passes.
  if (!(bytesMin > VALUE_BYTES_MAX)) return
  const detail = `a value can have at most ${VALUE_BYTES_MAX} bytes, and a key ${KEY_BYTES_MAX}; the holes of a sparse array count too`
  throw new CordilleraError('VALUE_TOO_LARGE', { detail })
}
