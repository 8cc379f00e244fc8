import { expect, it } from 'vitest'
import { openRow, RowSealer } from './row-checksum.js'

it('seals an empty value that has no memory behind it', () => {
  const row = new RowSealer().seal('x', new Uint8Array(new ArrayBuffer(0)))
  expect(openRow('x', row)).toHaveLength(0)
})
