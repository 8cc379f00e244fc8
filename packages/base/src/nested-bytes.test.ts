import { expect, it } from 'vitest'
import { ByteWriter } from './bytes.js'

const LENGTHS = [0, 1, 127, 128, 16_383, 16_384]

it('nested bytes get the length prefix of plain ones, whatever length was expected', () => {
  for (const length of LENGTHS) {
    const body = Uint8Array.from({ length }, (_, i) => i)
    const plain = new ByteWriter(1).u8(7).bytes(body).u8(9).view()
    for (const expected of LENGTHS) {
      const nested = new ByteWriter(1).u8(7).nested(body, expected, (writer, bytes) => void writer.raw(bytes))
      expect(nested.u8(9).view().equals(plain), `${length} bytes instead of ${expected}`).toBe(true)
    }
  }
})
