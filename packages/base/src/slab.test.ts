import { Buffer } from 'node:buffer'
import { expect, onTestFinished, test } from 'vitest'
import { Slab, unpooledConcat, unpooledCopy } from './slab.js'

function setPoolSize(bytes: number): void {
  const { poolSize } = Buffer
  onTestFinished(() => {
    Buffer.poolSize = poolSize
  })
  Buffer.poolSize = bytes
}

test.each([0, 8_192, 1 << 20])('small pieces keep little other memory alive beside a pool of %i bytes', (poolSize) => {
  setPoolSize(poolSize)
  const slab = new Slab()
  const pieces = Array.from({ length: 1_000 }, () => {
    Buffer.allocUnsafe(3_000)
    return slab.allocate(100)
  })
  const buffers = [...new Set(pieces.map(({ buffer }) => buffer))]
  expect(buffers.length).toBeLessThan(20)
  expect(buffers.reduce((sum, { byteLength }) => sum + byteLength, 0)).toBeLessThan(120_000)
})

test.each([Number.NaN, undefined, -1, 0.5])('the size %s is refused, and does not spoil later pieces', (size) => {
  const slab = new Slab()
  expect(() => slab.allocate(size as number)).toThrow('whole number')
  expect(slab.copy(Buffer.from('abc')).toString()).toBe('abc')
})

test('pieces of any size never overlap', () => {
  const slab = new Slab()
  const pieces = Array.from({ length: 250 }, (_, i) => slab.allocate(1 + 13 * i).fill(i))
  for (const [i, piece] of pieces.entries()) expect(piece.equals(Buffer.alloc(1 + 13 * i, i))).toBe(true)
})

test('an unpooled copy has a buffer of its own', () => {
  setPoolSize(1 << 20)
  const copies = [unpooledCopy(Buffer.from('abc')), unpooledConcat([Buffer.from('a'), Buffer.from('bc')])]
  expect(copies.map((copy) => `${copy} in ${copy.buffer.byteLength}`)).toEqual(['abc in 3', 'abc in 3'])
})
