import { Buffer } from 'node:buffer'
import { allocateWithHeadroom } from '@cordillera/base'
import { expect, it } from 'vitest'
import { decodeCommands, joinBlocks, WriteBlockBuilder } from './write-block.js'

const VALUE = Buffer.alloc(20_000, 'abc')
const largeBlock = () => new WriteBlockBuilder(1).put(1, 'key', VALUE).take()

it('makes an entry of a large block without a copy, and copies the block if it is proposed again', () => {
  const block = largeBlock()
  const entries = [2 ** 52, 7].map((timestamp) => joinBlocks(18, timestamp, [block], timestamp - 1))
  expect(entries.map(({ buffer }) => buffer === block.buffer)).toEqual([true, false])
  const commands = [{ kind: 'put', sequence: 1, key: 'key', value: VALUE }]
  expect(entries.map((entry) => decodeCommands(entry, 18))).toEqual([
    { timestamp: 2 ** 52, commands },
    { timestamp: 7, commands },
  ])
})

it('leaves the bytes in front of a received block alone', () => {
  const frame = Buffer.concat([Buffer.alloc(64, 1), largeBlock()])
  joinBlocks(18, 7, [frame.subarray(64)])
  expect(frame.subarray(0, 64)).toEqual(Buffer.alloc(64, 1))
})

const withHeadroom = () => allocateWithHeadroom(VALUE.length).fill(VALUE)

it('makes an entry of a large value without a copy, and copies the value if it is sent again', () => {
  const value = withHeadroom()
  const builder = new WriteBlockBuilder(1)
  const entries = [1, 2 ** 40].map((sequence) => joinBlocks(18, 7, [builder.put(sequence, 'key', value).take()]))
  expect(entries.map(({ buffer }) => buffer === value.buffer)).toEqual([true, false])
  expect(entries.map((entry) => decodeCommands(entry, 18).commands)).toEqual([
    [{ kind: 'put', sequence: 1, key: 'key', value: VALUE }],
    [{ kind: 'put', sequence: 2 ** 40, key: 'key', value: VALUE }],
  ])
})

it('gives a value with headroom the same entry as any other, whatever its key and neighbours', () => {
  const entryOf = (key: string, value: Uint8Array, neighbour?: 'before' | 'after') => {
    const builder = new WriteBlockBuilder(1)
    if (neighbour === 'before') builder.delete(1, 'other')
    builder.put(2, key, value, { ttlMs: 5_000 })
    if (neighbour === 'after') builder.delete(3, 'other')
    return joinBlocks(18, 2 ** 52, [builder.take()])
  }
  // Longer keys leave no room for the header of the entry, and then none for that of the block.
  for (let length = 440; length < 520; length++) {
    for (const neighbour of [undefined, 'before', 'after'] as const) {
      const key = 'k'.repeat(length)
      expect(Buffer.compare(entryOf(key, withHeadroom(), neighbour), entryOf(key, VALUE, neighbour))).toBe(0)
    }
  }
})

it('forgets a large value when the builder is reset', () => {
  const builder = new WriteBlockBuilder(1).put(1, 'key', withHeadroom()).reset(1)
  expect(builder.delete(2, 'other').take()).toEqual(new WriteBlockBuilder(1).delete(2, 'other').take())
})
