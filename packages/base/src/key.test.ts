import { Buffer } from 'node:buffer'
import { expect, it } from 'vitest'
import { copyKey, fnvOfKey, hasDuplicateKey, isAscii, keyAt, seededHashOfKey } from './key.js'

const LENGTHS = [0, 1, 23, 24, 25, 27, 4096, 4101]
const keyOfLength = (length: number) => Array.from({ length }, (_, i) => String.fromCharCode((i * 37) & 0xff)).join('')

it.each(LENGTHS)('copies a key of %i bytes, and nothing beyond it', (length) => {
  const target = Buffer.alloc(length + 2, '!')
  copyKey(keyOfLength(length), target, 1)
  expect(keyAt(target, 0, target.length)).toBe(`!${keyOfLength(length)}!`)
})

it.each(LENGTHS.slice(1))('hashes a key of %i bytes up to its end, whatever was hashed before', (length) => {
  const key = keyOfLength(length)
  const hash = seededHashOfKey(key, 7)
  expect(seededHashOfKey(`${key.slice(0, -1)}!`, 7)).not.toBe(hash)
  seededHashOfKey('x'.repeat(5000), 7)
  expect(seededHashOfKey(key, 7)).toBe(hash)
})

it('tells duplicate keys from keys with equal hashes', () => {
  const byHash = new Map<number, string>()
  const next = (i: number) => Math.imul(i, 0x9e3779b1).toString(36)
  let i = 0
  for (; !byHash.has(seededHashOfKey(next(i), 0)); i++) byHash.set(seededHashOfKey(next(i), 0), next(i))
  const items = [next(i), '!', byHash.get(seededHashOfKey(next(i), 0))!].map((key) => ({ key }))
  expect(hasDuplicateKey(items)).toBe(false)
  expect(hasDuplicateKey([...items, { key: '!' }])).toBe(true)
})

it('looks for characters beyond ASCII only from the given position', () => {
  expect([0, 1, 0].map((start) => isAscii('\xe9abc\x7f', start))).toEqual([false, true, false])
  expect(['a\x80', 'a\u20ac', 'a\ud800', ''].map((text) => isAscii(text))).toEqual([false, false, false, true])
})

it('computes the published values of FNV-1a', () => {
  expect(['', 'a', 'foobar'].map((key) => fnvOfKey(key) >>> 0)).toEqual([0x811c9dc5, 0xe40c292c, 0xbf9cf968])
})

it.each(LENGTHS)('takes one step of FNV-1a for the byte after %i others', (length) => {
  const key = keyOfLength(length)
  expect(fnvOfKey(`${key}\xfe`)).toBe(Math.imul(fnvOfKey(key) ^ 0xfe, 0x01000193))
})
