import { Buffer } from 'node:buffer'
import { expect, it } from 'vitest'
import { compareKeyAt, copyKey, isAscii, keyAt } from './key.js'

const LENGTHS = [0, 1, 23, 24, 25, 27, 4096, 4101]
const keyOfLength = (length: number) => Array.from({ length }, (_, i) => String.fromCharCode((i * 37) & 0xff)).join('')

it.each(LENGTHS)('copies a key of %i bytes, and nothing beyond it', (length) => {
  const target = Buffer.alloc(length + 2, '!')
  copyKey(keyOfLength(length), target, 1)
  expect(keyAt(target, 0, target.length)).toBe(`!${keyOfLength(length)}!`)
})

it('looks for characters beyond ASCII only from the given position', () => {
  expect([0, 1, 0].map((start) => isAscii('\xe9abc\x7f', start))).toEqual([false, true, false])
  expect(['a\x80', 'a\u20ac', 'a\ud800', ''].map((text) => isAscii(text))).toEqual([false, false, false, true])
})

it('compares bytes with a key as it would compare two keys', () => {
  const keys = ['', '\0', 'a', 'a\0', 'ab', 'a\xff', '\x80', '\xff\xff']
  for (const key of keys) {
    const bytes = Buffer.from(`\xff${key}\xff`, 'latin1')
    const signs = keys.map((other) => Math.sign(compareKeyAt(bytes, 1, 1 + key.length, other)))
    expect(signs).toEqual(keys.map((other) => Number(key > other) - Number(key < other)))
  }
})
