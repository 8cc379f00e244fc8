import { expect, it } from 'vitest'
import { tryReadKey } from './key-syntax.js'
import { tryShowTuple } from './show-decoded.js'

it.each([
  ['["ada", 2]', '\x02ada\0!\xc0\0\0\0\0\0\0\0'],
  ['!orders! ["ada"]', '!orders!\x02ada\0'],
  ['!shop!!orders!["é\\u0000"] ', '!shop!!orders!\x02\xc3\xa9\0\xff\0'],
  ['#a#![b]! [null, true, {"hex": "00Ff"}]', '#a#![b]!\0\x27\x01\0\xff\xff\0'],
  ['!orders! []', '!orders!'],
  ['[-0]', '!\x80\0\0\0\0\0\0\0'],
  ['[1152921504606846976]', '!\xc3\xb0\0\0\0\0\0\0'],
  ['', ''],
])('reads the tuple %s', (text, key) => {
  expect(tryReadKey(text, 'tuple')).toBe(key)
})

it.each([
  'ada',
  '"ada"',
  '!orders!',
  'orders ["ada"]',
  '!orders ["ada"]',
  '!orders!\\x02 ["ada"]',
  '[ada]',
  '["ada"] 1',
  '["\\x00"]',
  '["\\ud800"]',
  '[["ada"]]',
  '[{}]',
  '[1234567890123456789]',
  '[9007199254740993.0]',
  '[{"hex": "0"}]',
  '[{"hex": "00", "more": 1}]',
])('refuses %s as a tuple', (text) => {
  expect(tryReadKey(text, 'tuple')).toBeUndefined()
})

it.each(['["ada", 2]', '!orders! ["ada"]'])('%s stays text unless the user asks for a tuple', (text) => {
  expect(tryReadKey(text, 'escaped')).toBe(text)
})

it.each(['[1e999,-1e999,"Infinity"]', '!a! ["\\u007f\\u202e\\ufffd\\udb40\\udc01\\u3164\\u00a0"]', '["👩\u200d💻"]'])(
  'shows %s as it reads it',
  (text) => {
    expect(tryShowTuple(tryReadKey(text, 'tuple')!)).toBe(text)
  },
)
