import { expect, test, vi } from 'vitest'
import { occupiedParts } from './occupied-parts.js'
import type { ScanBounds } from './scan.js'

test('dense parts are all kept, without a scan for each', async () => {
  const parts = Array.from({ length: 1_000 }, (_, i) => ({ start: `${1_000 + i}`, end: `${1_001 + i}` }))
  const scan = vi.fn(async ({ start }: ScanBounds) => ({
    entries: [{ key: start, version: 1, value: new Uint8Array(0) }],
    more: true,
  }))
  expect(await occupiedParts(parts, scan)).toEqual(parts)
  expect(scan.mock.calls.length).toBeLessThan(50)
})
