import { createRequire } from 'node:module'

/** From `malloc.h`. */
const M_TRIM_THRESHOLD = -1
const M_MMAP_THRESHOLD = -3
/** The value that glibc starts with. It is above the 64 KiB that each read of a socket allocates. */
const THRESHOLD_BYTES = 128 * 1024

export interface Allocator {
  /** Returns the free pages between small blocks to the kernel. */
  trim(): void
}

/**
 * Makes glibc return each large buffer to the kernel as soon as it is freed. By default, glibc raises
 * its thresholds to the largest buffer that it has seen, and keeps the smaller ones.
 * See decision 0016 of `runtime`.
 *
 * Returns undefined on other C libraries, and throws if the optional package `koffi` does not load.
 */
export function tuneAllocator(environment = process.env): Allocator | undefined {
  if (process.platform !== 'linux') return undefined
  const koffi: typeof import('koffi') = createRequire(import.meta.url)('koffi')
  const libc = koffi.load(null)
  let trim: (padBytes: number) => number
  try {
    trim = libc.func('int malloc_trim(size_t)')
  } catch {
    return undefined
  }
  const mallopt = libc.func('int mallopt(int, int)')
  const isSet = (name: string): boolean =>
    `MALLOC_${name.toUpperCase()}_` in environment || environment.GLIBC_TUNABLES?.includes(name) === true
  if (!isSet('mmap_threshold')) mallopt(M_MMAP_THRESHOLD, THRESHOLD_BYTES)
  if (!isSet('trim_threshold')) mallopt(M_TRIM_THRESHOLD, THRESHOLD_BYTES)
  return { trim: () => void trim(0) }
}
