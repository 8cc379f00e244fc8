import { Buffer } from 'node:buffer'

/** Views up to this length are kept, because creating one costs more than filling it. */
const KEPT_VIEW_BYTES_MAX = 512

/** Memory that is reused for one piece after another, such as the rows of a flush. */
export class ScratchBuffer {
  readonly #small = Buffer.allocUnsafeSlow(KEPT_VIEW_BYTES_MAX)
  readonly #views = new Array<Buffer | undefined>(KEPT_VIEW_BYTES_MAX + 1).fill(undefined)
  #large = this.#small

  /** The memory is not initialized, and is valid until the next call. */
  take(length: number): Buffer {
    if (length <= KEPT_VIEW_BYTES_MAX) {
      this.#views[length] ??= this.#small.subarray(0, length)
      return this.#views[length]
    }
    if (length > this.#large.length) this.#large = Buffer.allocUnsafeSlow(2 * length)
    return this.#large.subarray(0, length)
  }
}
