// A counter is decimal text, which `add` writes without the value encoding. An encoding that cannot
// read that text would misread the counter, or fail every scan that reaches it.
import { Buffer } from 'node:buffer'
import { types } from 'node:util'
import { asBuffer, badRequest } from '@cordillera/base'
import { type Encoding, formatValue } from './formats.js'

/** A short counter, a negative one and the largest. */
const SAMPLES = ['7', '-1250', String(2 ** 52 - 1)]

const accepted = new WeakSet<Encoding>()

/** Throws `BAD_REQUEST` unless `encoding` decodes a counter to its number, its text or its bytes. */
export function checkCounterEncoding(encoding: Encoding): void {
  if (accepted.has(encoding)) return
  let cause: unknown
  try {
    if (SAMPLES.every((sample) => readsBack(encoding, sample))) {
      accepted.add(encoding)
      return
    }
  } catch (error) {
    cause = error
  }
  throw badRequest(
    `the encoding "${encoding.commonName}" cannot read a counter, which is decimal text; ` +
      'call add() on a sublevel with the encoding "json"',
    cause,
  )
}

function readsBack(encoding: Encoding, text: string): boolean {
  const decoded = encoding.decode(formatValue(Buffer.from(text), encoding.format))
  // Nobody else would handle its rejection.
  if (types.isPromise(decoded)) decoded.catch(() => {})
  return String(types.isUint8Array(decoded) ? asBuffer(decoded) : decoded) === text
}
