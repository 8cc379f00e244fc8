import type { Key } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'

/**
 * The key that stands for a span in the lock wait queues. It is the roundest key in the span, as 500
 * is from 437 to 561. So spans that do not overlap never share it, while those with similar bounds,
 * such as the positions of a sliding window, nearly always do. The span must not be empty.
 *
 * Source: the *fork node* in Kriegel, Pötke and Seidl, "Managing intervals efficiently in
 * object-relational databases" (VLDB 2000).
 */
export function forkKeyOf({ start, end }: Span): Key {
  // Null once every key with the prefix so far is below the end.
  let bound = end
  for (let i = 0; i < start.length; i++) {
    const low = start.charCodeAt(i)
    const high = bound === null ? 0xff : bound.charCodeAt(i) - Number(bound.length === i + 1)
    if (high > low) {
      const zeroBits = 31 - Math.clz32(low ^ high)
      return start.slice(0, i) + String.fromCharCode((high >> zeroBits) << zeroBits)
    }
    if (bound?.charCodeAt(i) !== low) bound = null
  }
  return start
}
