import { Buffer } from 'node:buffer'
import { CordilleraError, keyFromBytes, keyFromText } from '@cordillera/base'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { decodeKeyPath, decodePercent, encodeEntry } from './key-codec.js'
import { parseQuery, splitTarget } from './query.js'

const bytes = fc.uint8Array({ minLength: 1, maxLength: 64 })
const text = fc.string({ unit: 'grapheme', minLength: 1, maxLength: 64 })
/** URLs arrive as latin1 strings. */
const rawText = fc
  .array(fc.constantFrom(...'%%%0aFg/.+&=?\xc3\xa9\xff'), { maxLength: 24 })
  .map((chars) => chars.join(''))

describe('a key', () => {
  it('decodes to the same UTF-8 whichever bytes are escaped', async () => {
    await fc.assert(
      fc.property(text, fc.iterator(fc.boolean(), { minLength: Infinity }), (original, choices) => {
        const raw = [...Buffer.from(original)]
          .map((byte) => {
            const plain = byte !== 0x25 && choices.next().value === true
            return plain ? String.fromCharCode(byte) : `%${byte.toString(16).padStart(2, '0')}`
          })
          .join('')
        expect(decodeKeyPath(raw, 'text')).toBe(keyFromText(original))
      }),
    )
  })

  it('survives encodeURIComponent', async () => {
    await fc.assert(
      fc.property(text, (original) => {
        expect(decodeKeyPath(encodeURIComponent(original), 'text')).toBe(keyFromText(original))
      }),
    )
  })

  it.each(['hex', 'base64url'] as const)('can hold any bytes in %s', async (encoding) => {
    await fc.assert(
      fc.property(bytes, (original) => {
        const spelled = Buffer.from(original).toString(encoding)
        expect(decodeKeyPath(spelled, encoding)).toBe(keyFromBytes(original))
        expect(encodeEntry(keyFromBytes(original), original, encoding)).toEqual({ key: spelled, value: spelled })
      }),
    )
  })

  it('has one base64url form, except for padding', async () => {
    await fc.assert(
      fc.property(fc.stringMatching(/^[A-Za-z0-9_=+/-]{1,12}$/), (spelled) => {
        const key = tryDecode(() => decodeKeyPath(spelled, 'base64url'))
        if (key === undefined) return
        expect(spelled.replace(/=+$/, '')).toBe(Buffer.from(key, 'latin1').toString('base64url'))
      }),
    )
  })

  it('survives JSON even if it is not text', async () => {
    await fc.assert(
      fc.property(bytes, bytes, (key, value) => {
        const entry = JSON.parse(JSON.stringify(encodeEntry(keyFromBytes(key), value, 'text')))
        expect([...Buffer.from(entry.key, entry.encoding ?? 'utf8')]).toEqual([...key])
        expect([...Buffer.from(entry.value, entry.encoding ?? 'utf8')]).toEqual([...value])
      }),
    )
  })
})

describe('arbitrary text', () => {
  it('decodes or is refused with a code', async () => {
    await fc.assert(
      fc.property(rawText, fc.constantFrom('text', 'hex', 'base64url'), (raw, encoding) => {
        tryDecode(() => decodeKeyPath(raw, encoding as 'text'))
        tryDecode(() => parseQuery(raw))
        splitTarget(raw)
      }),
    )
  })

  it('decodes like decodeURIComponent for valid input', async () => {
    await fc.assert(
      fc.property(rawText, (raw) => {
        const ascii = raw.replace(/[^\x20-\x7e]/g, '')
        let expected: string
        try {
          expected = decodeURIComponent(ascii)
        } catch {
          return
        }
        expect(decodePercent(ascii)).toBe(keyFromText(expected))
      }),
    )
  })

  it('survives URLSearchParams', async () => {
    await fc.assert(
      fc.property(fc.dictionary(text, text, { maxKeys: 5 }), (parameters) => {
        const parsed = parseQuery(new URLSearchParams(parameters).toString())
        const expected = Object.entries(parameters).map(([name, value]) => [keyFromText(name), keyFromText(value)])
        expect(Object.entries(parsed).sort()).toEqual(expected.sort())
      }),
    )
  })
})

function tryDecode<T>(decode: () => T): T | undefined {
  try {
    return decode()
  } catch (error) {
    expect(error).toBeInstanceOf(CordilleraError)
    return undefined
  }
}
