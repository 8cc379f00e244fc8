import { Buffer } from 'node:buffer'
import { asBuffer } from '@cordillera/base'
import { withExpiryMs, withoutEtcdHeader } from '@cordillera/ranges'
import type { WatchItem } from '@cordillera/router'
import { type Encoding, encodeEntry, encodeKeyOf } from '../keys/key-codec.js'

export interface StreamFormat {
  /** Server-sent events instead of JSON lines. */
  readonly isEventStream: boolean
  /** The event id that makes an `EventSource` start over if it reconnects. */
  readonly restartId: string
  readonly encoding: Encoding
  readonly values: boolean
  /** The length of the stored prefix, which clients do not see. */
  readonly prefixLength: number
}

/** TLS keeps an encrypted copy of a stream's last chunk, and no budget counts that. */
const CHUNK_BYTES = 32 * 1024
/** A larger value is encoded in slices. A multiple of 3, so that base64url continues seamlessly. */
const SLICE_BYTES = 6 * 1024
/** A larger piece is a chunk of its own, because joining pieces copies them for every stream. */
const COPIED_BYTES_MAX = 8 * 1024
/** Streams that keep up need an item at about the same time, so a small cache is enough. */
const CACHE_BYTES_MAX = 8 << 20
/** An estimate of the objects of a piece, so that tiny pieces count towards the cache's limit. */
const PIECE_OVERHEAD_BYTES = 512

/** A place in the text of an item. */
interface Position {
  readonly event: number
  /** Set in the middle of a large value. */
  readonly slice: { readonly offset: number; readonly encoding: Encoding } | undefined
}

interface Piece {
  readonly bytes: Buffer
  /** Undefined for the last piece of an item. */
  readonly next: Position | undefined
}

const START: Position = { event: 0, slice: undefined }

/**
 * Encodes each item once for all streams of the same format. Escaping can make a value six times
 * larger, so a stream holds only the piece that it is sending. Only the cache holds more.
 */
export class WatchItemEncoder {
  readonly #caches = new Map<string, WeakMap<WatchItem, Piece[]>>()
  #cachedBytes = 0;

  *chunksOf(items: readonly WatchItem[], format: StreamFormat): Generator<Buffer> {
    const name = `${format.isEventStream} ${format.restartId} ${format.encoding} ${format.values}`
    const pieces: Buffer[] = []
    let bytes = 0
    for (const item of items) {
      for (let i = 0, at: Position | undefined = START; at !== undefined; i++) {
        const piece: Piece =
          this.#caches.get(name)?.get(item)?.[i] ?? this.#keep(name, item, i, pieceOf(item, format, at))
        at = piece.next
        const isLarge = piece.bytes.length > COPIED_BYTES_MAX
        if (isLarge && bytes > 0) yield join(pieces.splice(0))
        pieces.push(piece.bytes)
        bytes += piece.bytes.length
        if (!isLarge && bytes < CHUNK_BYTES) continue
        yield join(pieces.splice(0))
        bytes = 0
      }
    }
    if (bytes > 0) yield join(pieces)
  }

  #keep(name: string, item: WatchItem, index: number, piece: Piece): Piece {
    if (this.#cachedBytes > CACHE_BYTES_MAX) {
      this.#caches.clear()
      this.#cachedBytes = 0
    }
    const cache = this.#caches.get(name) ?? new WeakMap<WatchItem, Piece[]>()
    const pieces = cache.get(item) ?? []
    pieces[index] = piece
    this.#caches.set(name, cache.set(item, pieces))
    this.#cachedBytes += piece.bytes.length + PIECE_OVERHEAD_BYTES
    return piece
  }
}

function join(pieces: readonly Buffer[]): Buffer {
  return pieces.length === 1 ? pieces[0]! : Buffer.concat(pieces)
}

function pieceOf(item: WatchItem, format: StreamFormat, at: Position): Piece {
  let text = at === START ? headOf(item, format) : ''
  let { event, slice } = at
  while (event < item.events.length) {
    if (text.length >= CHUNK_BYTES) return { bytes: Buffer.from(text), next: { event, slice } }
    const { type, key, value: stored, expiresAt } = item.events[event]!
    const value = withoutEtcdHeader(key, stored)
    if (slice === undefined) {
      const shown = type === 'put' && format.values ? value : undefined
      const isLarge = shown !== undefined && shown.length > SLICE_BYTES
      const userKey = key.slice(format.prefixLength)
      const entry = isLarge
        ? encodeKeyOf(userKey, shown, format.encoding)
        : encodeEntry(userKey, shown, format.encoding)
      text += `${event === 0 ? '' : ','}{"type":"${type}",${JSON.stringify(withExpiryMs(entry, expiresAt)).slice(1, -1)}`
      text += isLarge ? ',"value":"' : '}'
      if (isLarge) slice = { offset: 0, encoding: entry.encoding ?? format.encoding }
    } else {
      const { offset, encoding } = slice
      let end = Math.min(offset + SLICE_BYTES, value.length)
      // Keep the bytes of a UTF-8 character together.
      while (encoding === 'text' && end < value.length && value[end]! >> 6 === 0b10) end++
      text += JSON.stringify(asBuffer(value).toString(encoding === 'text' ? 'utf8' : encoding, offset, end)).slice(
        1,
        -1,
      )
      slice = end < value.length ? { offset: end, encoding } : undefined
      if (slice === undefined) text += '"}'
    }
    if (slice === undefined) event++
  }
  return { bytes: Buffer.from(`${text}]}${format.isEventStream ? '\n\n' : '\n'}`), next: undefined }
}

function headOf({ version, events, reset, more, heldBy }: WatchItem, format: StreamFormat): string {
  const name = events.length > 0 || reset ? 'change' : 'progress'
  const fields = format.isEventStream ? `event: ${name}\nid: ${more ? format.restartId : version}\ndata: ` : ''
  return `${fields}${JSON.stringify({ version, reset, more, heldBy }).slice(0, -1)},"events":[`
}
