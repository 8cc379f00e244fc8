import { Buffer } from 'node:buffer'
import { ignoreCoded } from '@cordillera/base'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { decompressSnappy } from './snappy.js'

it.each([
  ['a short literal', '02 046162', 'ab'],
  ['a literal with a separate length', '02 f0016162', 'ab'],
  ['an overlapping copy with a 1-byte distance', '07 046162 0502', 'abababa'],
  ['a copy with a 2-byte distance', '05 046162 0a0200', 'ababa'],
  ['a copy with a 4-byte distance', '03 046162 0302000000', 'aba'],
])('decodes %s', (_, hex, text) => {
  expect(decompressSnappy(Buffer.from(hex.replaceAll(' ', ''), 'hex')).toString()).toBe(text)
})

it('throws only coded errors for arbitrary bytes', async () => {
  await fc.assert(
    fc.property(fc.uint8Array(), (bytes) => {
      try {
        decompressSnappy(Buffer.from(bytes))
      } catch (error) {
        ignoreCoded(error)
      }
    }),
  )
})
