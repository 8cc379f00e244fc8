import { Buffer } from 'node:buffer'
import { asBuffer, assert } from '@cordillera/base'
import type { CountBytes } from '../call.js'
import { etcdError } from '../errors.js'
import {
  DEPTH_MAX,
  FIELD_BYTES,
  FIELDS_MAX,
  type Field,
  type Fields,
  isOmitted,
  type MessageType,
  malformed,
  setField,
} from './message-type.js'

/** The wire types of https://protobuf.dev/programming-guides/encoding/. */
const [VARINT, I64, LEN, I32] = [0, 1, 2, 5]
const VARINT_BYTES_MAX = 10

/** Missing fields count as zero. The caller must fill the first `headBytes` of the result. */
export function encode<Message>(type: MessageType<Message>, message: Partial<Message>, headBytes = 0): Buffer {
  const size = headBytes + sizeOf(type, message)
  const buffer = Buffer.allocUnsafe(size)
  const start = writeMessage(buffer, size, type, message as Fields)
  assert(start === headBytes, 'a message leaves no uninitialized memory in its buffer')
  return buffer
}

/**
 * Decodes a response, and skips the fields that a newer etcd may have added. Bytes in the result
 * are views of the input. Throws INVALID_ARGUMENT.
 */
export function decode<Message>(type: MessageType<Message>, bytes: Uint8Array): Message {
  return new ProtobufDecoder(bytes, { isRequest: false }).message(type, bytes.length, 0) as Message
}

/** Like {@link decode}, but refuses unknown fields, and bounds and reserves the result's memory. */
export function decodeRequest<Message>(type: MessageType<Message>, bytes: Uint8Array, count: CountBytes): Message {
  const decoder = new ProtobufDecoder(bytes, { isRequest: true })
  const request = decoder.message(type, bytes.length, 0)
  count(decoder.fieldCount * FIELD_BYTES)
  return request as Message
}

/** The length of the encoded message, in bytes. */
export function sizeOf(type: MessageType, message: object): number {
  let size = 0
  for (const field of type.fields) {
    const value = (message as Fields)[field.property]
    if (isOmitted(field, value)) continue
    if (field.isRepeated) for (const item of value as unknown[]) size += fieldSize(field, item)
    else size += fieldSize(field, value)
  }
  return size
}

function fieldSize(field: Field, value: unknown): number {
  const tagSize = varintSize(field.number << 3)
  if (!isDelimited(field)) return tagSize + varintSize(unsigned(value))
  const length = field.kind === 'message' ? sizeOf(field.type(), value as Fields) : bytesOf(value).length
  return tagSize + varintSize(length) + length
}

/**
 * The writers work backwards from `end`, and return where their output starts. That way, the
 * length of a nested message is known when its prefix is written.
 */
function writeMessage(buffer: Buffer, end: number, { fields }: MessageType, message: Fields): number {
  let at = end
  for (let i = fields.length - 1; i >= 0; i--) {
    const field = fields[i]!
    const value = message[field.property]
    if (isOmitted(field, value)) continue
    if (!field.isRepeated) at = writeField(buffer, at, field, value)
    else at = (value as unknown[]).reduceRight<number>((next, item) => writeField(buffer, next, field, item), at)
  }
  return at
}

function writeField(buffer: Buffer, end: number, field: Field, value: unknown): number {
  const tag = field.number << 3
  if (!isDelimited(field)) return writeVarint(buffer, writeVarint(buffer, end, unsigned(value)), tag | VARINT)
  const start =
    field.kind === 'message'
      ? writeMessage(buffer, end, field.type(), value as Fields)
      : writeBytes(buffer, end, bytesOf(value))
  return writeVarint(buffer, writeVarint(buffer, start, end - start), tag | LEN)
}

function writeBytes(buffer: Buffer, end: number, bytes: Uint8Array): number {
  buffer.set(bytes, end - bytes.length)
  return end - bytes.length
}

function writeVarint(buffer: Buffer, end: number, value: number | bigint): number {
  const start = end - varintSize(value)
  let at = start
  if (typeof value === 'bigint')
    for (let rest = value; at < end; rest >>= 7n) buffer[at++] = Number(rest & 0x7fn) | 0x80
  else for (let rest = value; at < end; rest = Math.floor(rest / 128)) buffer[at++] = rest | 0x80
  buffer[end - 1]! &= 0x7f
  return start
}

function varintSize(value: number | bigint): number {
  let size = 1
  for (let limit = 128; value >= limit; limit *= 128) size++
  return size
}

/** Two's complement, as a number where that is exact, because bigints are slow. */
function unsigned(value: unknown): number | bigint {
  const number = Number(value)
  return number >= 0 && number <= Number.MAX_SAFE_INTEGER
    ? number
    : BigInt.asUintN(64, BigInt(value as number | bigint))
}

function bytesOf(value: unknown): Uint8Array {
  return typeof value === 'string' ? Buffer.from(value) : (value as Uint8Array)
}

function isDelimited({ kind }: Field): boolean {
  return kind === 'message' || kind === 'bytes' || kind === 'string'
}

/** No method reads beyond its `end`. */
class ProtobufDecoder {
  fieldCount = 0
  readonly #buffer: Buffer
  readonly #isRequest: boolean
  #at = 0

  constructor(bytes: Uint8Array, { isRequest }: { isRequest: boolean }) {
    this.#buffer = asBuffer(bytes)
    this.#isRequest = isRequest
  }

  message(type: MessageType, end: number, depth: number): Fields {
    if (depth > DEPTH_MAX) throw malformed('it is nested too deeply')
    const message = { ...(type.empty as Fields) }
    while (this.#at < end) {
      const tag = Number(this.#varint(end))
      const number = Math.floor(tag / 8)
      const wireType = tag & 7
      const field = type.byNumber[number]
      if (field === undefined) {
        if (this.#isRequest) throw malformed(`field ${number} is not supported`)
        this.#skip(wireType, end)
      } else if (wireType === (isDelimited(field) ? LEN : VARINT)) {
        setField(type, message, field, this.#value(field, end, depth))
      } else if (wireType === LEN && field.isRepeated) {
        const packedEnd = this.#endAfter(this.#varint(end), end)
        while (this.#at < packedEnd) setField(type, message, field, this.#value(field, packedEnd, depth))
      } else {
        throw malformed(`${field.name} has the wrong type`)
      }
    }
    return message
  }

  #value(field: Field, end: number, depth: number): unknown {
    if (++this.fieldCount > FIELDS_MAX && this.#isRequest) throw etcdError('requestTooLarge')
    const varint = this.#varint(end)
    switch (field.kind) {
      case 'bool':
        return varint !== 0
      case 'number':
        return Number(varint)
      case 'int64':
        return BigInt(varint)
      case 'uint64':
        return BigInt.asUintN(64, BigInt(varint))
      case 'message':
        return this.message(field.type(), this.#endAfter(varint, end), depth + 1)
      default: {
        const start = this.#at
        this.#at = this.#endAfter(varint, end)
        return field.kind === 'bytes'
          ? this.#buffer.subarray(start, this.#at)
          : this.#buffer.toString('utf8', start, this.#at)
      }
    }
  }

  #skip(wireType: number, end: number): void {
    if (wireType === VARINT) this.#varint(end)
    else if (wireType === LEN) this.#at = this.#endAfter(this.#varint(end), end)
    else if (wireType === I64 || wireType === I32) this.#at = this.#endAfter(wireType === I64 ? 8 : 4, end)
    else throw malformed(`wire type ${wireType} is not supported`)
  }

  #endAfter(length: number | bigint, end: number): number {
    if (typeof length === 'bigint' || length > end - this.#at) throw malformed('a field is cut short')
    return this.#at + length
  }

  /** Returns a number up to 53 bits, and a signed bigint for anything else. */
  #varint(end: number): number | bigint {
    const start = this.#at
    let value = 0
    for (let scale = 1, byte = 0x80; byte >= 0x80; scale *= 128) {
      if (this.#at === end || this.#at - start === VARINT_BYTES_MAX) throw malformed('an integer does not end')
      byte = this.#buffer[this.#at++]!
      value += (byte & 0x7f) * scale
    }
    if (value <= Number.MAX_SAFE_INTEGER) return value
    let exact = 0n
    for (let at = this.#at - 1; at >= start; at--) exact = (exact << 7n) | BigInt(this.#buffer[at]! & 0x7f)
    return BigInt.asIntN(64, exact)
  }
}
