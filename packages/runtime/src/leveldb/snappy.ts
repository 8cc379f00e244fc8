import { Buffer } from 'node:buffer'
import { ByteReader, CordilleraError } from '@cordillera/base'

/** See `format_description.txt` in Snappy's repository. Throws `CORRUPT` on malformed input. */
export function decompressSnappy(block: Buffer): Buffer {
  const reader = new ByteReader(block)
  const integer = (bytes: number): number => reader.raw(bytes).readUIntLE(0, bytes)
  const total = reader.varint()
  // The densest element copies 64 bytes and takes 3.
  if (total > 22 * block.length) throw malformed()
  const output = Buffer.alloc(total)
  let at = 0
  while (reader.remaining > 0) {
    const tag = reader.u8()
    const [type, size] = [tag & 3, tag >> 2]
    if (type === 0) {
      const literal = reader.raw(1 + (size < 60 ? size : integer(size - 59)))
      if (at + literal.length > total) throw malformed()
      at += literal.copy(output, at)
      continue
    }
    const end = at + (type === 1 ? 4 + (size & 7) : 1 + size)
    const distance = type === 1 ? ((tag >> 5) << 8) | reader.u8() : integer(type === 2 ? 2 : 4)
    if (distance === 0 || distance > at || end > total) throw malformed()
    // A copy may overlap its own output.
    for (; at < end; at++) output[at] = output[at - distance]!
  }
  if (at !== total) throw malformed()
  return output
}

function malformed(): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: 'a Snappy block is malformed' })
}
