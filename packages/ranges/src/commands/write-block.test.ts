import { Buffer } from 'node:buffer'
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
