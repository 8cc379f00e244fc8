import { CordilleraError } from '@cordillera/base'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  decodeAnswer,
  decodeConfirm,
  decodeHello,
  decodeOneShot,
  encodeAnswer,
  encodeFailure,
  encodeHello,
  encodeOneShot,
  encodeRefusal,
  HANDSHAKE_BYTES_MAX,
  type Hello,
  tryDecodeRefusal,
} from './hello.js'

const hellos: fc.Arbitrary<Hello> = fc.record({
  role: fc.constantFrom('node', 'one-shot', 'client'),
  clusterId: fc.string({ maxLength: 64 }),
  nodeId: fc.maxSafeNat(),
  incarnation: fc.maxSafeNat(),
  expectedNodeId: fc.maxSafeNat(),
  losses: fc.maxSafeNat(),
})

describe('the handshake codec', () => {
  it('round-trips all messages within the size limit', async () => {
    await fc.assert(
      fc.property(hellos, fc.string(), fc.string(), (hello, reason, detail) => {
        const bytes = encodeHello(hello)
        expect(decodeHello(bytes)).toEqual(hello)
        expect(decodeHello(Buffer.concat([bytes, Buffer.from('added later')]))).toEqual(hello)
        const refusal = encodeRefusal({ reason, detail })
        expect(tryDecodeRefusal(refusal)).toEqual({ reason, detail })
        expect(tryDecodeRefusal(bytes)).toBeUndefined()
        expect(Math.max(bytes.length, refusal.length)).toBeLessThan(HANDSHAKE_BYTES_MAX)
      }),
    )
    expect(encodeRefusal({ reason: 'cluster', detail: '€'.repeat(5000) }).length).toBeLessThan(HANDSHAKE_BYTES_MAX)
    const body = Buffer.alloc(32, 7)
    expect(Buffer.compare(decodeOneShot(encodeOneShot(body)), body)).toBe(0)
    expect(Buffer.compare(decodeAnswer(encodeAnswer(body)), body)).toBe(0)
    const failure = encodeFailure(new CordilleraError('CLOSED', { detail: 'gone' }))
    expect(() => decodeAnswer(failure)).toThrow(expect.objectContaining({ code: 'CLOSED', message: 'gone' }))
    expect(() => decodeAnswer(encodeFailure(new TypeError('secret')))).toThrow(
      expect.objectContaining({ code: 'INTERNAL' }),
    )
  })

  it('throws only CORRUPT on random and mutated bytes', async () => {
    const decoders: ((bytes: Uint8Array) => unknown)[] = [
      (bytes) => decodeHello(bytes),
      decodeConfirm,
      tryDecodeRefusal,
      decodeOneShot,
    ]
    const decode = (bytes: Uint8Array): void => {
      for (const decoder of decoders) {
        try {
          decoder(bytes)
        } catch (error) {
          expect(error).toBeInstanceOf(CordilleraError)
          expect((error as CordilleraError).code).toBe('CORRUPT')
        }
      }
    }
    await fc.assert(fc.property(fc.uint8Array({ maxLength: 100 }), decode), { numRuns: 1000 })
    await fc.assert(
      fc.property(hellos, fc.nat(), fc.nat(255), (hello, at, byte) => {
        const bytes = encodeHello(hello)
        bytes[at % bytes.length] = byte
        decode(bytes)
        decode(bytes.subarray(0, at % bytes.length))
      }),
      { numRuns: 1000 },
    )
  })
})
