import { Buffer } from 'node:buffer'
import { expect, it } from 'vitest'
import { fnvOfKey, hasDuplicateKey, seededHashOfBytes, seededHashOfKey } from './key-hash.js'

const LENGTHS = [0, 1, 7, 8, 9, 23, 24, 25, 27, 4096, 4101]
const keyOfLength = (length: number) => Array.from({ length }, (_, i) => String.fromCharCode((i * 37) & 0xff)).join('')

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

it('computes the published values of FNV-1a', () => {
  expect(['', 'a', 'foobar'].map((key) => fnvOfKey(key) >>> 0)).toEqual([0x811c9dc5, 0xe40c292c, 0xbf9cf968])
})

it.each(LENGTHS)('takes one step of FNV-1a for the byte after %i others', (length) => {
  const key = keyOfLength(length)
  expect(fnvOfKey(`${key}\xfe`)).toBe(Math.imul(fnvOfKey(key) ^ 0xfe, 0x01000193))
})

it.each(LENGTHS)('gives a key of %i bytes the same hash wherever its bytes lie', (length) => {
  const key = keyOfLength(length)
  const { buffer, byteOffset } = Buffer.from(`abc${key}!`, 'latin1')
  expect(seededHashOfBytes(new DataView(buffer, byteOffset), 3, 3 + length, -7)).toBe(seededHashOfKey(key, -7))
})

it('gives different hashes to keys that only swap their words', () => {
  const keys = ['aaaabbbbccccdddd', 'bbbbaaaaccccdddd', 'bbbbaaaaddddcccc', 'ccccddddaaaabbbb']
  for (const seed of [0, -1, 7]) expect(new Set(keys.map((key) => seededHashOfKey(key, seed))).size).toBe(keys.length)
})
