import { Buffer } from 'node:buffer'
import { expect, test } from 'vitest'
import { allocateEntry } from './allocate-entry.js'

test('small entries keep little other memory alive, whatever is allocated between them', () => {
  const entries = Array.from({ length: 1_000 }, () => {
    Buffer.allocUnsafe(3_000)
    return allocateEntry(100)
  })
  const buffers = [...new Set(entries.map(({ buffer }) => buffer))]
  expect(buffers.length).toBeLessThan(20)
  expect(buffers.reduce((sum, { byteLength }) => sum + byteLength, 0)).toBeLessThan(120_000)
})

test('entries of any size never overlap', () => {
  const entries = Array.from({ length: 250 }, (_, i) => allocateEntry(1 + 13 * i).fill(i))
  for (const [i, entry] of entries.entries()) expect(entry.equals(Buffer.alloc(1 + 13 * i, i))).toBe(true)
})
