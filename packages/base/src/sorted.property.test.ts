import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { countWhile } from './sorted.js'

it('countWhile agrees with a linear scan', async () => {
  await fc.assert(
    fc.property(fc.array(fc.integer({ min: 0, max: 9 })), fc.integer({ min: -1, max: 10 }), (items, bound) => {
      const sorted = items.sort((a, b) => a - b)
      expect(countWhile(sorted, (item) => item < bound)).toBe(items.filter((item) => item < bound).length)
    }),
  )
})
