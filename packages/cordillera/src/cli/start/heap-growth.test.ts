import { describe, expect, it } from 'vitest'
import { growingPercent } from './heap-growth.js'

const MIB = 1 << 20

describe('growingPercent', () => {
  it('lets small heaps grow to the target, and leaves other heaps to V8', () => {
    expect(growingPercent(32 * MIB, 256 * MIB)).toBe(700)
    expect(growingPercent(80 * MIB, 256 * MIB)).toBe(220)
    expect(growingPercent(81 * MIB, 256 * MIB)).toBe(0)
    expect(growingPercent(33 * MIB, 64 * MIB)).toBe(0)
  })
})
