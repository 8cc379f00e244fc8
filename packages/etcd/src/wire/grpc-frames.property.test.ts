import { Buffer } from 'node:buffer'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { encodeFrame, GrpcFrameReader } from './grpc-frames.js'
import { METHODS } from './methods.js'
import { encode } from './protobuf.js'

const { request } = METHODS.put

test('the reader finds the same messages, however the bytes are cut', async () => {
  const puts = fc.array(fc.constantFrom(0, 1, 300).map((length) => ({ value: Buffer.alloc(length, 7) })))
  await fc.assert(
    fc.property(puts, fc.integer({ min: 1, max: 700 }), (sent, step) => {
      const bytes = Buffer.concat(sent.map((put) => encodeFrame(request, put)))
      const messages: Buffer[] = []
      const reader = new GrpcFrameReader(1_000, { onMessage: (message) => messages.push(message) })
      for (let at = 0; at < bytes.length; at += step) reader.push(bytes.subarray(at, at + step))
      expect(messages).toEqual(sent.map((put) => encode(request, put)))
      expect(reader.isInMessage).toBe(false)
    }),
  )
})

test.each([
  ['0100000000', 'compressed'],
  ['0000000009', 'larger than max (9 vs. 8)'],
  ['00ffffffff', 'larger than max (4294967295 vs. 8)'],
])('the prefix %s is refused before it takes memory', (hex, text) => {
  const reader = new GrpcFrameReader(8, { onLength: () => expect.unreachable(), onMessage() {} })
  expect(() => reader.push(Buffer.from(hex, 'hex'))).toThrow(text)
})
