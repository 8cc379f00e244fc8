import { expect, it } from 'vitest'
import { RowChecksumWriter, verifyRow } from './row-checksum.js'

it('seals an empty value that has no memory behind it', () => {
  const row = new RowChecksumWriter().withChecksum('x', new Uint8Array(new ArrayBuffer(0)))
  expect(verifyRow('x', row)).toHaveLength(0)
})
