import { Buffer } from 'node:buffer'
import { withExpiryMs } from '@cordillera/ranges'
import { type Encoding, encodeEntry } from '../keys/key-codec.js'
import type { ServedWatchItem } from '../served-node.js'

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

const CHUNK_BYTES = 64 * 1024
/** A larger piece is a chunk of its own, because joining pieces copies them for every stream. */
const COPIED_BYTES_MAX = 8 * 1024
/** Streams that keep up need an item at about the same time, so a small cache is enough. */
const CACHE_BYTES_MAX = 8 << 20
const PIECE_OVERHEAD_BYTES = 512

/** A large item is encoded only as far as its fastest reader has come. */
interface Encoded {
  readonly pieces: Buffer[]
  readonly rest: Generator<string, void>
}

/** Encodes each item once for all streams of the same format. */
export class ItemEncoder {
  readonly #caches = new Map<string, WeakMap<ServedWatchItem, Encoded>>()
  #cachedBytes = 0;

  *chunksOf(items: readonly ServedWatchItem[], format: StreamFormat): Generator<Buffer> {
    const name = `${format.isEventStream} ${format.restartId} ${format.encoding} ${format.values}`
    const pieces: Buffer[] = []
    let bytes = 0
    for (const item of items) {
      const encoded = this.#lookUp(name, item, format)
      for (let i = 0; i < encoded.pieces.length || this.#tryEncodeMore(encoded); i++) {
        const piece = encoded.pieces[i]!
        const isLarge = piece.length > COPIED_BYTES_MAX
        if (isLarge && bytes > 0) yield join(pieces.splice(0))
        pieces.push(piece)
        bytes += piece.length
        if (!isLarge && bytes < CHUNK_BYTES) continue
        yield join(pieces.splice(0))
        bytes = 0
      }
    }
    if (bytes > 0) yield join(pieces)
  }

  #lookUp(name: string, item: ServedWatchItem, format: StreamFormat): Encoded {
    const known = this.#caches.get(name)?.get(item)
    if (known !== undefined) return known
    if (this.#cachedBytes > CACHE_BYTES_MAX) {
      this.#caches.clear()
      this.#cachedBytes = 0
    }
    const encoded = { pieces: [], rest: textOf(item, format) }
    this.#caches.set(name, (this.#caches.get(name) ?? new WeakMap()).set(item, encoded))
    return encoded
  }

  #tryEncodeMore({ pieces, rest }: Encoded): boolean {
    const { done, value } = rest.next()
    if (done) return false
    pieces.push(Buffer.from(value))
    this.#cachedBytes += value.length + PIECE_OVERHEAD_BYTES
    return true
  }
}

function join(pieces: readonly Buffer[]): Buffer {
  return pieces.length === 1 ? pieces[0]! : Buffer.concat(pieces)
}

function* textOf(item: ServedWatchItem, format: StreamFormat): Generator<string, void> {
  const { version, events, reset, more, heldBy } = item
  const name = events.length > 0 || reset ? 'change' : 'progress'
  let text = format.isEventStream ? `event: ${name}\nid: ${more ? format.restartId : version}\ndata: ` : ''
  text += `${JSON.stringify({ version, reset, more, heldBy }).slice(0, -1)},"events":[`
  let separator = ''
  for (const { type, key, value, expiresAt } of events) {
    const shown = type === 'put' && format.values ? value : undefined
    const entry = withExpiryMs(encodeEntry(key.slice(format.prefixLength), shown, format.encoding), expiresAt)
    text += `${separator}{"type":"${type}",${JSON.stringify(entry).slice(1)}`
    separator = ','
    if (text.length < CHUNK_BYTES) continue
    yield text
    text = ''
  }
  yield `${text}]}${format.isEventStream ? '\n\n' : '\n'}`
}
