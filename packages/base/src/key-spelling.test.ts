import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { keyFromBytes, keyFromText } from './key.js'
import { showKey, tryParseKey } from './key-spelling.js'

const pieces = fc.constantFrom(...'\\x41X% \x00\xff\r/', '\xc3\xa9', '\xc2\xa0', '\xe2\x80\xae', '\xef\xbb\xbf')

it('reads back every key that it shows, and shows no hidden character', async () => {
  await fc.assert(
    fc.property(fc.oneof(fc.string({ unit: pieces }), fc.uint8Array().map(keyFromBytes)), (key) => {
      expect(tryParseKey(showKey(key))).toBe(key)
      expect(showKey(key)).not.toMatch(/[\p{Cc}\p{Cf}]|^\s|\s$/u)
    }),
  )
})

it('leaves visible text as it is', () => {
  expect(showKey(keyFromText('é 5%\n\u202e\\ '))).toBe('é 5%\\x0a\\xe2\\x80\\xae\\x5c\\x20')
  expect(showKey(keyFromText('a\u3164\ufe0f\ufffd'))).toBe('a\\xe3\\x85\\xa4\\xef\\xb8\\x8f\\xef\\xbf\\xbd')
  expect(showKey('!orders!\x02ada\x00\xff')).toBe('!orders!\\x02ada\\x00\\xff')
})

it.each([
  '👩\u200d💻',
  '👩🏽\u200d💻/❤\ufe0f/1\ufe0f\u20e3',
  '🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}',
  'می\u200cخواهم',
  'ශ්\u200dරී',
  'a  b',
])('shows %s as it is', (text) => {
  expect(showKey(keyFromText(text))).toBe(text)
})

it.each([
  'ad\u200dmin',
  'ad\u200cmin',
  '1\ufe0f',
  '1\u200d2',
  '😀\u200d😀',
  '👩\u200d💻\u200d',
  '🏴\u{e0061}\u{e007f}',
  'رو\u200cز',
  'می\u200c',
  'می\u200c\u200cخواهم',
  'می\u200dخواهم',
  'می\u202eخواهم',
  'a\u094d\u200d',
])('escapes the character that would disguise %j', (text) => {
  expect(showKey(keyFromText(text))).toContain('\\x')
})

it.each(['\\', 'a\\0', '\\x0', '\\xzz', '\\X00', '\\u0000', '\\\\x00', 'C:\\dir'])('refuses %s', (text) => {
  expect(tryParseKey(text)).toBeUndefined()
})
