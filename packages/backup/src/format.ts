import { Buffer } from 'node:buffer'
import { crc32 } from 'node:zlib'
import { ByteReader, type ByteWriter, CordilleraError, isoTime, type Key, type Version } from '@cordillera/base'
import {
  areInOrder,
  isKeyspaceName,
  KEY_BYTES_MAX,
  LOCKS_KEYSPACE,
  PREFIXED_KEY_BYTES_MAX,
  TIMESTAMPS_PER_MS,
  userKeyBytes,
  VALUE_BYTES_MAX,
} from '@cordillera/ranges'
import { type Infer, parse, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { spansOf } from './part.js'

/**
 * The files of a backup; the README shows where they lie. The format ignores the protocol, so an
 * older release can restore it. Readers trust nothing: every size and name in a file has a limit.
 */
const FORMAT = 1

/** A file is cut before it exceeds this, unless a large value comes last. */
export const FILE_BYTES = 8 << 20
/** A full file, the largest value after it, and room for that row's key and header. */
export const ROWS_BYTES_MAX = FILE_BYTES + VALUE_BYTES_MAX + (1 << 20)
/** Compression can make random bytes a little larger. */
export const FILE_BYTES_MAX = ROWS_BYTES_MAX + (1 << 20)

export const MANIFEST = 'manifest.json'
/** A manifest is parsed whole. This fits over 100,000 chunks with short bounds. */
export const MANIFEST_BYTES_MAX = 32 << 20
/** Limits the objects that parsing creates. A chunk takes nine items. */
const MANIFEST_ITEMS_MAX = 1_500_000

/**
 * An entry, or in a log also a deletion. It may have any key that a node accepts, even one that the
 * library cannot write. Otherwise one crafted write would make every later backup useless.
 */
export interface Row {
  readonly key: Key
  readonly version: Version
  readonly expiresAt?: Version | undefined
  readonly value: Uint8Array | undefined
}

/** Writes `key, varint version`, and then `0` for a deletion or `varint 1 + expiresAt, value`. */
export function writeRow(writer: ByteWriter, { key, version, expiresAt = 0, value }: Row): void {
  writer.key(key).varint(version)
  if (value === undefined) writer.varint(0)
  else writer.varint(Math.min(1 + expiresAt, Number.MAX_SAFE_INTEGER)).bytes(value)
}

/** The value is a view of the reader's bytes. */
export function readRow(reader: ByteReader): Row {
  const key = reader.key(PREFIXED_KEY_BYTES_MAX)
  const version = reader.varint()
  const end = reader.varint()
  const value = end === 0 ? undefined : reader.bytes(VALUE_BYTES_MAX)
  return { key, version, expiresAt: end > 1 ? end - 1 : undefined, value }
}

/** Tiny rows take far more memory as objects than the page's bytes suggest. */
const PAGE_ROWS_MAX = 1_000

/** Decodes page by page, because millions of small rows would take far more memory as objects. */
export function* pagesOf(rows: Uint8Array, pageBytes: number): Generator<Row[]> {
  const reader = new ByteReader(rows)
  while (reader.remaining > 0) {
    const page: Row[] = []
    const end = Math.min(rows.length, reader.offset + pageBytes)
    while (reader.offset < end && page.length < PAGE_ROWS_MAX) page.push(readRow(reader))
    yield page
  }
}

/** The size that users know: their key and value. */
export function bytesOf({ key, value }: Row): number {
  return Math.max(0, userKeyBytes(key)) + (value?.length ?? 0)
}

export function totalOf(parts: readonly Pick<Chunk, 'entries' | 'bytes'>[]) {
  const sum = (field: 'entries' | 'bytes'): number => parts.reduce((total, part) => total + part[field], 0)
  return { entries: sum('entries'), bytes: sum('bytes') }
}

const bytesUpTo = (length: number) => v.pipe(v.string(), v.maxLength(length), v.regex(/^[^\u0100-\uffff]*$/))
const bound = bytesUpTo(PREFIXED_KEY_BYTES_MAX + 1)

/** The entries of a span, in key order. A span without entries has no chunk. */
export type Chunk = Infer<typeof chunk>
const chunk = v.object({
  start: bound,
  end: bound,
  /** Of the rows. It names the file. */
  sha256: v.pipe(v.string(), v.regex(/^[0-9a-f]{64}$/)),
  rowsBytes: v.pipe(schema.id, v.maxValue(ROWS_BYTES_MAX)),
  /** Of the compressed file. */
  crc32: schema.count,
  entries: schema.id,
  bytes: schema.count,
})

export const LOG_NAME = /^[0-9a-f]{16}-\d{1,16}$/

export const partSchema = v.object({
  keyspace: v.pipe(v.string(), v.check(isKeyspaceName), v.notValue(LOCKS_KEYSPACE)),
  prefix: bytesUpTo(KEY_BYTES_MAX),
  wholeParts: v.optional(v.boolean()),
})

export type Manifest = Infer<typeof manifest>
const manifest = v.pipe(
  v.object({
    clusterId: v.pipe(v.string(), v.regex(/^[0-9a-f]{32}$/)),
    part: v.nullable(partSchema),
    /** The chunks were read at these versions or between them. Only a base has two. */
    from: schema.id,
    to: schema.id,
    /** Only a base has a log. */
    log: v.nullable(v.pipe(v.string(), v.regex(LOG_NAME))),
    /** Null for a part. Only nodes understand it. */
    config: v.nullable(v.string()),
    chunks: v.array(chunk),
  }),
  v.check(({ from, to, log }) => (log === null ? from === to : from <= to)),
  v.check(({ part, chunks }) => {
    const spans = spansOf(part)
    return (
      areInOrder(chunks) && chunks.every((one) => spans.some((span) => span.start <= one.start && one.end <= span.end))
    )
  }),
)

const SEALED = /^\{"format":(\d{1,9}),"crc32":(\d{1,10}),"backup":/

/** JSON, with a checksum of the text of `backup`. */
export function encodeManifest(backup: Manifest): Buffer {
  const text = JSON.stringify(backup)
  const bytes = Buffer.from(`{"format":${FORMAT},"crc32":${crc32(text)},"backup":${text}}\n`)
  if (bytes.length <= MANIFEST_BYTES_MAX && countItems(bytes) <= MANIFEST_ITEMS_MAX) return bytes
  throw new CordilleraError('CONFLICT', { detail: 'the database is too large for one backup; back it up in parts' })
}

/** Throws `CORRUPT`. */
export function decodeManifest(bytes: Buffer): Manifest {
  const [head, format, checksum] = SEALED.exec(bytes.toString('latin1', 0, 64)) ?? []
  if (head === undefined || bytes.toString('latin1', bytes.length - 2) !== '}\n') throw corrupt('it is not a manifest')
  if (format !== String(FORMAT)) throw corrupt(`it has format ${format}, which needs a newer release`)
  const body = bytes.subarray(head.length, -2)
  if (String(crc32(body)) !== checksum) throw corrupt('its checksum does not match')
  if (countItems(bytes) > MANIFEST_ITEMS_MAX) throw corrupt('it has too many items')
  return parse(manifest, JSON.parse(body.toString()), 'CORRUPT', 'manifest')
}

/** Counts commas and opening brackets, also those in strings. */
function countItems(json: Buffer): number {
  let count = 0
  for (const byte of [0x2c, 0x5b, 0x7b]) {
    for (let at = json.indexOf(byte); at >= 0 && count <= MANIFEST_ITEMS_MAX; at = json.indexOf(byte, at + 1)) count++
  }
  return count
}

export function corrupt(detail: string): CordilleraError {
  return new CordilleraError('CORRUPT', { detail })
}

export function timeOf(version: Version): string {
  return isoTime(Math.floor(version / TIMESTAMPS_PER_MS))
}

/** Matches the folder of a backup. The suffix marks one that is being written or deleted. */
export const FOLDER_NAME = /^\d{8}T\d{6}Z-(\d{1,16})(\.partial|\.deleting)?$/

export function folderName(version: Version): string {
  return `${timeOf(version).replace(/[-:]|\.\d+/g, '')}-${version}`
}
