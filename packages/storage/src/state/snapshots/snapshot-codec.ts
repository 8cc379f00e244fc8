import { crc32 } from 'node:zlib'
import {
  ByteReader,
  ByteWriter,
  CordilleraError,
  type LogIndex,
  type Term,
  unpooledConcat,
  unpooledCopy,
} from '@cordillera/base'
import {
  type Descriptor,
  decodeIdempotencyRecord,
  decodeStoredValue,
  RangeMetadata,
  readDescriptor,
  SafePoint,
  type Span,
  spanContains,
  writeDescriptor,
} from '@cordillera/ranges'
import { isHistory, isIdempotencyKey, RANGE_COLUMNS, readIdempotencyKey } from '../engine/engine-keys.js'
import type { EngineRow } from '../engine/state-engine.js'
import { decodeHistory, isLostHistory } from '../mvcc-history.js'

/**
 * A snapshot is a sequence of chunks. Each starts with `u8 kind`:
 *
 * - 1, head: `u8 protocol, descriptor, varint index, varint term, safePoint`.
 * - 4, metadata: a piece of the encoded metadata, if the range has any.
 * - 2, rows: repeated `u8 column, key, bytes value`, in engine order, with untagged keys.
 * - 3, end: `varint chunks, u32 checksum`, the count and CRC-32 of all earlier chunks.
 *
 * A chunk holds about {@link CHUNK_BYTES}, plus at most one row.
 */
export interface SnapshotHead {
  readonly descriptor: Descriptor
  /** The last entry that the snapshot includes. */
  readonly index: LogIndex
  readonly term: Term
  /** Versions that are visible only below this may be missing. */
  readonly safePoint: SafePoint
}

/**
 * A chunk is encoded and checked in one turn. Smaller ones would need more round trips, because a
 * receiver grants only two at a time.
 */
export const CHUNK_BYTES = 256 << 10

const HEAD = 1
const ROWS = 2
const END = 3
const METADATA = 4

export class SnapshotEncoder {
  readonly #out: ByteWriter
  #chunks = 0
  #checksum = 0

  constructor(protocol: number) {
    this.#out = new ByteWriter(4096, protocol)
  }

  head({ descriptor, index, term, safePoint }: SnapshotHead): Uint8Array {
    writeDescriptor(this.#out.u8(HEAD).stamp(), descriptor)
    safePoint.write(this.#out.varint(index).varint(term))
    return this.#take()
  }

  metadata(piece: Uint8Array): Uint8Array {
    this.#out.u8(METADATA).raw(piece)
    return this.#take()
  }

  rows(column: number, rows: readonly EngineRow[]): Uint8Array {
    this.#out.u8(ROWS)
    for (const [engineKey, value] of rows) this.#out.u8(column).key(engineKey.slice(1)).bytes(value)
    return this.#take()
  }

  end(): Uint8Array {
    return this.#out.u8(END).varint(this.#chunks).u32(this.#checksum).take()
  }

  #take(): Uint8Array {
    const chunk = this.#out.take()
    this.#chunks++
    this.#checksum = crc32(chunk, this.#checksum)
    return chunk
  }
}

/** Validates chunks and their order as they arrive. Throws `CORRUPT`. */
export class SnapshotDecoder {
  #head: SnapshotHead | undefined
  readonly #metadata: Uint8Array[] = []
  #chunks = 0
  #checksum = 0
  #isComplete = false

  get head(): SnapshotHead | undefined {
    return this.#head
  }

  /** The encoded bytes received so far. */
  get metadata(): Uint8Array {
    return unpooledConcat(this.#metadata)
  }

  get isComplete(): boolean {
    return this.#isComplete
  }

  add(chunk: Uint8Array): void {
    if (this.#isComplete) throw malformed('a chunk after the end')
    const reader = new ByteReader(chunk)
    const kind = reader.u8()
    if ((kind === HEAD) !== (this.#head === undefined)) throw malformed('a head that is not the first chunk')
    if (kind === HEAD) this.#head = readHead(reader)
    else if (kind === ROWS) checkRows(chunk, this.#head!.descriptor)
    else if (kind === METADATA) this.#metadata.push(unpooledCopy(chunk.subarray(1)))
    else if (kind !== END || reader.varint() !== this.#chunks || reader.u32() !== this.#checksum) {
      throw malformed('the end chunk does not match the earlier chunks')
    } else {
      reader.end()
      if (this.#metadata.length > 0) RangeMetadata.decode(this.metadata)
      this.#isComplete = true
    }
    this.#chunks++
    this.#checksum = crc32(chunk, this.#checksum)
  }
}

/** Yields the chunk's rows, if any. Throws `CORRUPT`, also for keys outside the span. */
export function* readRows(chunk: Uint8Array, span: Span): Generator<EngineRow> {
  const reader = new ByteReader(chunk)
  if (reader.u8() !== ROWS) return
  while (reader.remaining > 0) {
    const column = RANGE_COLUMNS[reader.u8()]
    if (column === undefined) throw malformed('a row of an unknown column')
    const engineKey = column.tag + reader.key(ENGINE_KEY_BYTES_MAX)
    if (!spanContains(span, column.keyOf(engineKey))) throw malformed('a row of another range')
    yield [engineKey, reader.bytes()]
  }
}

/** Rejects rows that could not be decoded after installation. */
function checkRows(chunk: Uint8Array, span: Span): void {
  for (const [engineKey, value] of readRows(chunk, span)) {
    if (isLostHistory(engineKey, value)) continue
    if (isHistory(engineKey)) decodeHistory(engineKey, value)
    else if (isIdempotencyKey(engineKey)) decodeIdempotencyRecord(readIdempotencyKey(engineKey).key, '', value)
    else decodeStoredValue(value)
  }
}

function readHead(reader: ByteReader): SnapshotHead {
  const descriptor = readDescriptor(reader.stamp())
  const head = { descriptor, index: reader.varint(), term: reader.varint(), safePoint: SafePoint.read(reader) }
  reader.end()
  return head
}

/** Escaping may double a key of 4 KiB and its keyspace. */
const ENGINE_KEY_BYTES_MAX = 0x4000

function malformed(what: string): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: `malformed snapshot: ${what}` })
}
