import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { ScratchBuffer } from './scratch-buffer.js'

const lengths = fc.oneof(fc.nat(20), fc.integer({ min: 508, max: 516 }), fc.constantFrom(1_026, 1_032, 5_000))

it('gives each piece its length, and shows its start in a shorter piece', async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(lengths, lengths)), (pairs) => {
      const scratch = new ScratchBuffer()
      for (const [i, pair] of pairs.entries()) {
        const [short, long] = [Math.min(...pair), Math.max(...pair)]
        expect(scratch.take(long).fill(i + 1)).toHaveLength(long)
        expect(scratch.take(short).equals(Buffer.alloc(short, i + 1))).toBe(true)
      }
    }),
  )
})
