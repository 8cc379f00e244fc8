import koffi from 'koffi'
import { expect, it } from 'vitest'
import { tuneAllocator } from './glibc-allocator.js'

const MIB = 2 ** 20
const { header } = process.report.getReport() as { header: { glibcVersionRuntime?: string } }

it.runIf(header.glibcVersionRuntime)('returns a freed buffer to the kernel, also after a larger one', () => {
  const libc = koffi.load(null)
  const malloc = libc.func('void *malloc(size_t)')
  const memset = libc.func('void *memset(void *, int, size_t)')
  const free = libc.func('void free(void *)')
  free(malloc(31 * MIB))
  expect(tuneAllocator({})).toBeDefined()
  const buffer = memset(malloc(24 * MIB), 1, 24 * MIB)
  const usedBytes = process.memoryUsage.rss()
  free(buffer)
  expect(usedBytes - process.memoryUsage.rss()).toBeGreaterThan(16 * MIB)
})
