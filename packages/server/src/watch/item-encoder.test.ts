import { Buffer } from 'node:buffer'
import { expect, test } from 'vitest'
import type { ServedWatchItem } from '../served-node.js'
import { ItemEncoder, type StreamFormat } from './item-encoder.js'

const FORMAT: StreamFormat = { isEventStream: false, restartId: '', encoding: 'text', values: true, prefixLength: 0 }

test('streams share the bytes of large values instead of copying them', () => {
  const items = [10, 70_000, 10, 10, 20_000, 20_000].map(
    (bytes, version): ServedWatchItem => ({
      version,
      events: [{ type: 'put', key: 'k', value: Buffer.alloc(bytes, 'v') }],
    }),
  )
  const encoder = new ItemEncoder()
  const [first, second] = [[...encoder.chunksOf(items, FORMAT)], [...encoder.chunksOf(items, FORMAT)]]
  const lines = Buffer.concat(second).toString().trim().split('\n')
  expect(lines.map((line) => JSON.parse(line).version)).toEqual([0, 1, 2, 3, 4, 5])
  expect(Buffer.concat(second.filter((chunk) => !first.includes(chunk))).length).toBeLessThan(1_000)
})
