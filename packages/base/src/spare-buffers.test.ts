import { Buffer } from 'node:buffer'
import { expect, it } from 'vitest'
import { ByteWriter } from './bytes.js'
import { SpareBuffers } from './spare-buffers.js'

it('hands out memory again only after its release, and only once', () => {
  const spares = new SpareBuffers()
  const first = spares.allocate(100_000)
  expect(spares.allocate(100_000).buffer === first.buffer).toBe(false)
  spares.release(first)
  spares.release(first)
  const again = [spares.allocate(99_000), spares.allocate(99_000)]
  expect(again.map(({ buffer }) => buffer === first.buffer)).toEqual([true, false])
})

it('never hands out memory that came from elsewhere', () => {
  const spares = new SpareBuffers()
  const foreign = Buffer.alloc(65_536)
  spares.release(foreign)
  expect(spares.allocate(65_536).buffer === foreign.buffer).toBe(false)
})

it('wastes at most an eighth', () => {
  const spares = new SpareBuffers()
  for (const bytes of [16_384, 16_385, 32_767, 100_000, 1_048_577]) {
    const { length, buffer } = spares.allocate(bytes)
    expect(length).toBe(bytes)
    expect(buffer.byteLength).toBeLessThanOrEqual(1.125 * bytes)
  }
})

it('gets back the memory that a writer has outgrown', () => {
  const spares = new SpareBuffers()
  const writer = new ByteWriter(16_384, undefined, spares).raw(Buffer.alloc(16_000, 1))
  const outgrown = writer.view().buffer
  writer.raw(Buffer.alloc(16_000, 2))
  expect(spares.allocate(16_384).fill(0).buffer === outgrown).toBe(true)
  expect(writer.view().equals(Buffer.concat([Buffer.alloc(16_000, 1), Buffer.alloc(16_000, 2)]))).toBe(true)
})
