import type { Key } from '@cordillera/base'
import type { VersionedValue } from '@cordillera/ranges'

/** If a reply of this size stops early, the remaining values are probably large too. */
export const LARGE_REPLY_BYTES = 1 << 20
/** Two such values make a large reply. */
const LARGE_VALUE_BYTES = 512 << 10
/** Bounds the memory. A forgotten key only shares a request with small gets once more. */
const KEYS_MAX = 256

/** The keys whose value was large when it was last read. They travel apart (decision 0001). */
export class LargeValueKeys {
  /** Oldest first. */
  readonly #keys = new Set<Key>()

  has(key: Key): boolean {
    return this.#keys.size > 0 && this.#keys.has(key)
  }

  /** `wereLarge` says that the keys were read in the lane for large values. */
  onRead(keys: readonly Key[], values: readonly (VersionedValue | undefined)[], wereLarge: boolean): void {
    const known = this.#keys
    for (let row = 0; row < values.length; row++) {
      if (wereLarge) known.delete(keys[row]!)
      if ((values[row]?.value.length ?? 0) <= LARGE_VALUE_BYTES) continue
      if (known.add(keys[row]!).size > KEYS_MAX) known.delete(known.values().next().value!)
    }
  }
}
