import { Buffer } from 'node:buffer'

/** Views up to this length are kept, because creating one costs more than filling it. */
const KEPT_VIEW_BYTES_MAX = 512

/** Memory that is reused for one piece after another, such as the rows of a flush. */
export class ScratchBuffer {
  #buffer = Buffer.allocUnsafeSlow(KEPT_VIEW_BYTES_MAX)
  readonly #views = new Array<Buffer | undefined>(KEPT_VIEW_BYTES_MAX + 1).fill(undefined)

  /**
   * The memory is not initialized. All pieces start at the same byte, so a shorter piece shows the
   * start of the one before it. A longer piece may lose those bytes.
   */
  take(length: number): Buffer {
    if (length > this.#buffer.length) {
      this.#buffer = Buffer.allocUnsafeSlow(2 * length)
      this.#views.fill(undefined)
    }
    if (length > KEPT_VIEW_BYTES_MAX) return this.#buffer.subarray(0, length)
    this.#views[length] ??= this.#buffer.subarray(0, length)
    return this.#views[length]
  }
}
