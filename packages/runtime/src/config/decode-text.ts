import { isAscii } from 'node:buffer'
import { CordilleraError } from '@cordillera/base'
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js'

/** The length of the longest byte order mark. */
const MARK_BYTES_MAX = 3

/**
 * Decodes a file that a user has saved, which is UTF-8 unless a byte order mark says otherwise.
 * Throws `BAD_ENCODING`.
 */
export function decodeText(bytes: Uint8Array): string {
  return decode(decoderFor(bytes), bytes, { stream: false })
}

/** Like {@link decodeText}, but yields all the text before an invalid byte before it throws. */
export async function* decodeTextStream(input: AsyncIterable<Uint8Array>): AsyncGenerator<string> {
  let decoders: readonly [Decoder, Decoder] | undefined
  let start: Uint8Array = new Uint8Array()
  for await (let bytes of input) {
    if (decoders === undefined) {
      bytes = start = Buffer.concat([start, bytes])
      if (start.length < MARK_BYTES_MAX) continue
      decoders = [decoderFor(start), decoderFor(start)]
    }
    // A decoder that fails loses its chunk and its state, so a second one follows a chunk behind.
    const [leading, trailing] = decoders
    let text = ''
    try {
      text = decode(leading, bytes, { stream: true })
    } catch (error) {
      yield validStartOf(trailing, bytes)
      throw error
    }
    // After the start, ASCII does not change the state of a decoder for UTF-8.
    if (bytes === start || trailing.encoding !== 'utf-8' || !isAscii(bytes)) trailing.decode(bytes, { stream: true })
    yield text
  }
  yield decoders === undefined ? decodeText(start) : decode(decoders[0], undefined, { stream: false })
}

type Decoder = InstanceType<typeof TextDecoder>

/** WHATWG's "decode" would replace invalid bytes, so we take only its first step, "BOM sniff". */
function decoderFor(start: Uint8Array): Decoder {
  return new TextDecoder(getBOMEncoding(start) ?? 'utf-8', { fatal: true })
}

function decode(decoder: Decoder, bytes: Uint8Array | undefined, options: { stream: boolean }): string {
  let text: string
  try {
    text = decoder.decode(bytes, options)
  } catch (cause) {
    const detail = `the text is not ${decoder.encoding.toUpperCase()}; decompress the file, or save it as UTF-8`
    throw new CordilleraError('BAD_ENCODING', { detail, cause })
  }
  // None of our formats allows this character, and other errors would not show it.
  if (!text.includes('\0')) return text
  throw new CordilleraError('BAD_ENCODING', {
    detail: 'the text has zero bytes, like binary data or UTF-16 without a byte order mark; save it as UTF-8',
  })
}

function validStartOf(decoder: Decoder, bytes: Uint8Array): string {
  let text = ''
  try {
    for (let at = 0; at < bytes.length; at++) text += decode(decoder, bytes.subarray(at, at + 1), { stream: true })
  } catch {
    // This is the error that the caller already has.
  }
  return text
}
