import { Buffer } from 'node:buffer'
import { asBuffer, Slab } from '@cordillera/base'
import { withExpiryMs, withoutValueHeader } from '@cordillera/ranges'
import type { WatchItem } from '@cordillera/router'
import { type Encoding, encodeEntry, encodeKeyOf } from '../messages/key-codec.js'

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
/**
 * A larger fragment is a chunk of its own, because joining fragments copies them for every stream.
 */
const COPIED_BYTES_MAX = 8 * 1024
/** Streams that keep up need an item at about the same time, so a small cache is enough. */
const CACHE_BYTES_MAX = 8 << 20
/**
 * An estimate of the objects of a fragment, so that tiny fragments count towards the cache's limit.
 */
const FRAGMENT_OVERHEAD_BYTES = 512

/** A place in the text of an item. */
interface Position {
  readonly event: number
  /** Set in the middle of a large value. */
  readonly slice: { readonly offset: number; readonly encoding: Encoding } | undefined
}

interface Fragment {
  readonly bytes: Buffer
  /** Undefined for the last fragment of an item. */
  readonly next: Position | undefined
}

const START: Position = { event: 0, slice: undefined }

/**
 * Encodes each item once for all streams of the same format. Escaping can make a value six times
 * larger, so a stream holds only the fragment that it is sending. Only the cache holds more.
 */
export class WatchItemEncoder {
  readonly #caches = new Map<string, WeakMap<WatchItem, Fragment[]>>()
  readonly #slab = new Slab()
  #cachedBytes = 0;

  *chunksOf(items: readonly WatchItem[], format: StreamFormat): Generator<Buffer> {
    const name = `${format.isEventStream} ${format.restartId} ${format.encoding} ${format.values}`
    const fragments: Buffer[] = []
    let bytes = 0
    for (const item of items) {
      for (let i = 0, at: Position | undefined = START; at !== undefined; i++) {
        const fragment: Fragment =
          this.#caches.get(name)?.get(item)?.[i] ?? this.#keep(name, item, i, fragmentOf(item, format, at))
        at = fragment.next
        const isLarge = fragment.bytes.length > COPIED_BYTES_MAX
        if (isLarge && bytes > 0) yield join(fragments.splice(0))
        fragments.push(fragment.bytes)
        bytes += fragment.bytes.length
        if (!isLarge && bytes < CHUNK_BYTES) continue
        yield join(fragments.splice(0))
        bytes = 0
      }
    }
    if (bytes > 0) yield join(fragments)
  }

  #keep(name: string, item: WatchItem, index: number, { bytes, next }: Fragment): Fragment {
    const fragment = { bytes: this.#slab.unpin(bytes), next }
    if (this.#cachedBytes > CACHE_BYTES_MAX) {
      this.#caches.clear()
      this.#cachedBytes = 0
    }
    const cache = this.#caches.get(name) ?? new WeakMap<WatchItem, Fragment[]>()
    const fragments = cache.get(item) ?? []
    fragments[index] = fragment
    this.#caches.set(name, cache.set(item, fragments))
    this.#cachedBytes += fragment.bytes.length + FRAGMENT_OVERHEAD_BYTES
    return fragment
  }
}

function join(fragments: readonly Buffer[]): Buffer {
  return fragments.length === 1 ? fragments[0]! : Buffer.concat(fragments)
}

function fragmentOf(item: WatchItem, format: StreamFormat, at: Position): Fragment {
  let text = at === START ? headOf(item, format) : ''
  let { event, slice } = at
  while (event < item.events.length) {
    if (text.length >= CHUNK_BYTES) return { bytes: Buffer.from(text), next: { event, slice } }
    const { type, key, value: stored, expiresAt } = item.events[event]!
    const value = withoutValueHeader(key, stored)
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
