import { Buffer } from 'node:buffer'
import { describe, expect, it } from 'vitest'
import { decodeStoredValue, encodeStoredValue, expiryOfStored, writeStoredValue } from './stored-value.js'

const corrupt = expect.objectContaining({ code: 'CORRUPT' })

describe('a stored value', () => {
  it('keeps every version of up to 53 bits, and empty values', () => {
    for (const version of [1, 255, 256, 2 ** 32 - 1, 2 ** 32, 2 ** 40 + 3, 2 ** 53 - 1]) {
      for (const value of [Buffer.alloc(0), Buffer.from('value')]) {
        expect(decodeStoredValue(encodeStoredValue(version, value))).toEqual({ version, value })
      }
    }
  })

  it('stores an expiry only if it has one', () => {
    for (const expiresAt of [8, 2 ** 40 + 3, 2 ** 53 - 1]) {
      const bytes = encodeStoredValue(7, Buffer.from('value'), expiresAt)
      expect(decodeStoredValue(bytes)).toEqual({ version: 7, value: Buffer.from('value'), expiresAt })
      expect(expiryOfStored(bytes)).toBe(expiresAt)
    }
    const plain = encodeStoredValue(7, Buffer.from('value'))
    expect([plain.length, expiryOfStored(plain)]).toEqual([8 + 5, undefined])
    expect(() => decodeStoredValue(encodeStoredValue(7, Buffer.alloc(0), 7))).toThrow(corrupt)
    expect(() => decodeStoredValue(encodeStoredValue(7, Buffer.alloc(0), 8).subarray(0, 14))).toThrow(corrupt)
  })

  it('can be written into a larger buffer', () => {
    const target = Buffer.alloc(20, 0xee)
    expect(writeStoredValue(target, 7, Buffer.from('ab'))).toBe(10)
    expect(decodeStoredValue(target.subarray(0, 10))).toEqual({ version: 7, value: Buffer.from('ab') })
    expect(target[10]).toBe(0xee)
  })

  it('is rejected if it is truncated or has a bad format or version', () => {
    const bytes = Buffer.from(encodeStoredValue(1, Buffer.from('x')))
    expect(() => decodeStoredValue(bytes.subarray(0, 7))).toThrow(corrupt)
    for (const [at, byte] of [
      [0, 0],
      [0, 2],
      [1, 0],
      [7, 0x20],
    ] as const) {
      const broken = Buffer.from(bytes)
      broken[at] = byte
      expect(() => decodeStoredValue(broken)).toThrow(corrupt)
    }
  })
})
