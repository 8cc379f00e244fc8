import type { Buffer } from 'node:buffer'
import { requestSlab, unpooledConcat } from '@cordillera/base'
import { malformed } from './record.js'

/** Each fragment costs an object, so only the last one may be shorter. */
const FRAGMENT_BYTES_MIN = 1024

/** Joins the fragments of a large record. A sender fragments one record at a time. */
export class FragmentReassembler {
  /** The size of the fragments so far. */
  bytes = 0
  readonly #bytesMax: number
  #fragments: Uint8Array[] = []

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /** With the last fragment, returns a frame that holds the record. Throws `CORRUPT`. */
  add(fragment: Buffer, restBytes: number): Uint8Array | undefined {
    this.bytes += fragment.length
    if (this.bytes + restBytes > this.#bytesMax) throw malformed('too many fragments')
    if (restBytes > 0) {
      if (fragment.length < FRAGMENT_BYTES_MIN) throw malformed('fragment is too short')
      this.#fragments.push(requestSlab.unpin(fragment))
      return undefined
    }
    const frame = unpooledConcat([...this.#fragments, fragment])
    this.#fragments = []
    this.bytes = 0
    return frame
  }
}
