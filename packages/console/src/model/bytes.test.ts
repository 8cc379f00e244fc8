import { Buffer } from 'node:buffer'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import * as bytes from './bytes.js'

const pieces = fc.constantFrom(
  '\\',
  'x',
  '4',
  '1',
  'X',
  '\x00',
  '\xff',
  '\xc3\xa9',
  '\xe2\x80\xae',
  '\xef\xbb\xbf',
  '\r',
  '/',
)
const anyBytes = fc.oneof(fc.string({ unit: pieces }), fc.uint8Array().map(bytes.fromArray))

it('encodes bytes as Node.js does, and edits as text only what survives it', async () => {
  await fc.assert(
    fc.property(anyBytes, (value) => {
      expect(bytes.toBase64url(value)).toBe(Buffer.from(value, 'latin1').toString('base64url'))
      expect(bytes.fromBase64url(bytes.toBase64url(value))).toBe(value)
      expect(bytes.tryFromHex(bytes.toHex(value))).toBe(value)
      const text = bytes.tryEditableText(value)
      if (text !== undefined) expect(bytes.fromText(text)).toBe(value)
    }),
  )
  expect(['abc', 'zz'].map(bytes.tryFromHex)).toEqual([undefined, undefined])
})

it('keeps a key from becoming a command or an option in the shell', () => {
  expect(bytes.shellKey("a'; rm $(x)")).toBe("'a'\\''; rm $(x)'")
  expect(bytes.shellKey('--all')).toBe("'\\x2d-all'")
  expect(bytes.shellKey('a\n')).toBe("'a\\x0a'")
})

it('indents JSON without changing a token', () => {
  const indent = (json: string) =>
    bytes
      .tryIndentJson(json)
      ?.map(({ text }) => text)
      .join('')
  expect(indent('{"id":12345678901234567890,"a":[1.0,"x\\":"],"b":{}}')).toBe(
    '{\n  "id": 12345678901234567890,\n  "a": [\n    1.0,\n    "x\\":"\n  ],\n  "b": {}\n}',
  )
  expect(['{', '42', '<img>'].map(indent)).toEqual([undefined, undefined, undefined])
})
