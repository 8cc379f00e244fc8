import { type ByteReader, type ByteWriter, CordilleraError, type Key } from '@cordillera/base'
import { PREFIXED_KEY_BYTES_MAX } from './limits.js'

export function malformed(subject: string, problem: string): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: `malformed ${subject}: ${problem}` })
}

export function readId(reader: ByteReader): number {
  const id = reader.varint()
  if (id === 0) throw malformed('id', 'must not be 0')
  return id
}

export function readKey(reader: ByteReader): Key {
  return reader.key(PREFIXED_KEY_BYTES_MAX)
}

/** Reads `varint count, count × item`. */
export function readList<Item>(reader: ByteReader, read: (reader: ByteReader) => Item, countMax = Infinity): Item[] {
  const count = reader.varint()
  if (count > countMax) throw malformed('list', 'too many items')
  if (count > reader.remaining) throw malformed('list', 'more items than bytes')
  const items: Item[] = []
  for (let i = 0; i < count; i++) items.push(read(reader))
  return items
}

export function writeKeys(writer: ByteWriter, keys: readonly Key[]): void {
  writer.varint(keys.length)
  for (const key of keys) writer.key(key)
}

export function writeSigned(writer: ByteWriter, value: number): void {
  writer.u8(Number(value < 0)).varint(Math.abs(value))
}

export function readSigned(reader: ByteReader): number {
  return reader.u8() === 1 ? 0 - reader.varint() : reader.varint()
}
