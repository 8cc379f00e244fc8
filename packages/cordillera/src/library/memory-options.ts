import {
  type CacheSizes,
  EMBEDDED_MEMORY_MIB,
  embeddedCacheSizes,
  invalidConfig,
  MEMORY_MIB_MAX,
  MEMORY_MIB_MIN,
} from '@cordillera/runtime'

export interface MemoryOptions {
  /**
   * Memory for all caches and write buffers together, from 16 to 16,384. Without it, they take 16.
   * On a machine with 1.5 GiB or more, such databases also share up to 64 MiB for the row cache.
   */
  readonly memoryMiB?: number | undefined
  /**
   * Bytes, as in `classic-level`. Raises the default of `memoryMiB` to what LevelDB would use.
   * Defaults to 8 MiB.
   */
  readonly cacheSize?: number | undefined
  /** Like `cacheSize`, but it counts twice, as in LevelDB. Defaults to 4 MiB. */
  readonly writeBufferSize?: number | undefined
}

/** Throws `CONFIG_INVALID`. */
export function cacheSizesOf({ memoryMiB, cacheSize = 8 << 20, writeBufferSize = 4 << 20 }: MemoryOptions): CacheSizes {
  for (const [name, bytes] of Object.entries({ cacheSize, writeBufferSize })) {
    if (!Number.isFinite(bytes) || bytes < 0) throw invalidConfig(`the option "${name}" must be a number of bytes`)
  }
  if (memoryMiB === undefined) {
    const levelMiB = Math.ceil((cacheSize + 2 * writeBufferSize) / 2 ** 20)
    return embeddedCacheSizes(Math.min(Math.max(levelMiB, EMBEDDED_MEMORY_MIB), MEMORY_MIB_MAX))
  }
  if (Number.isInteger(memoryMiB) && memoryMiB >= MEMORY_MIB_MIN && memoryMiB <= MEMORY_MIB_MAX) return { memoryMiB }
  throw invalidConfig(`the option "memoryMiB" must be an integer from ${MEMORY_MIB_MIN} to ${MEMORY_MIB_MAX}`)
}
