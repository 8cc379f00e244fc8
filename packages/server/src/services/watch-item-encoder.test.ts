import { Buffer } from 'node:buffer'
import type { WatchItem } from '@cordillera/router'
import { expect, test } from 'vitest'
import { encodeEntry } from '../messages/key-codec.js'
import { type StreamFormat, WatchItemEncoder } from './watch-item-encoder.js'

const FORMAT: StreamFormat = { isEventStream: false, restartId: '', encoding: 'text', values: true, prefixLength: 0 }

test('streams share the bytes of large values instead of copying them', () => {
  const items = [10, 70_000, 10, 10, 20_000, 20_000].map(
    (bytes, version): WatchItem => ({
      version,
      events: [{ type: 'put', key: 'k', value: Buffer.alloc(bytes, 'v') }],
    }),
  )
  const encoder = new WatchItemEncoder()
  const [first, second] = [[...encoder.chunksOf(items, FORMAT)], [...encoder.chunksOf(items, FORMAT)]]
  const lines = Buffer.concat(second).toString().trim().split('\n')
  expect(lines.map((line) => JSON.parse(line).version)).toEqual([0, 1, 2, 3, 4, 5])
  expect(Buffer.concat(second.filter((chunk) => !first.includes(chunk))).length).toBeLessThan(1_000)
})

const LARGE_VALUES = {
  zeros: Buffer.alloc(2 << 20),
  'characters of four bytes': Buffer.from(`a${'😀'.repeat(50_000)}`),
  'a last byte that is not UTF-8': Buffer.from([...Buffer.alloc(100_001, '"'), 0xff]),
}

test.each(Object.entries(LARGE_VALUES))('a large value with %s arrives whole, in small chunks', (_, value) => {
  const entries = [
    { key: 'large', value },
    { key: 'small', value: Buffer.from('v') },
    { key: '\xff', value },
  ]
  const items: WatchItem[] = [{ version: 1, events: entries.map((entry) => ({ type: 'put', ...entry })) }]
  for (const encoding of ['text', 'hex', 'base64url'] as const) {
    const encoder = new WatchItemEncoder()
    const encode = () => encoder.chunksOf(items, { ...FORMAT, encoding })
    // The second stream overtakes the first, which may then find its fragments gone from the cache.
    const slow = encode()
    const first: Buffer = slow.next().value
    const events = entries.map(({ key, value }) => ({ type: 'put', ...encodeEntry(key, value, encoding) }))
    for (const chunks of [[...encode()], [first, ...slow]]) {
      expect(Math.max(...chunks.map(({ length }) => length))).toBeLessThan(80_000)
      expect(JSON.parse(Buffer.concat(chunks).toString())).toEqual({ version: 1, events })
    }
  }
})
