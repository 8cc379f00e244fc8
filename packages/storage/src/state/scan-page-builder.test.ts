import { expect, it } from 'vitest'
import { ScanPageBuilder } from './scan-page-builder.js'

it('a page of a count ends after a bounded read, although it keeps no values', () => {
  const page = new ScanPageBuilder({ limit: 4_096, bytesMax: 1 << 20, values: false, isCount: true })
  const value = new Uint8Array(256 << 10)
  for (let i = 0; page.tryAdd(`k${i}`, 1, value); i++);
  expect(page.entries.map((entry) => entry.value.length)).toEqual(Array(31).fill(0))
})
