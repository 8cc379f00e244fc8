import { Buffer } from 'node:buffer'

/** Views up to this length are kept, because creating one costs more than filling it. */
const KEPT_VIEW_BYTES_MAX = 512

/** Memory that is reused for one piece after another, such as the rows of a flush. */
export class ScratchBuffer {
  #buffer!: Buffer
  /** Indexed by length. Until a length is first needed, its element is the whole buffer. */
  #views!: Buffer[]

  constructor() {
    this.#allocate(KEPT_VIEW_BYTES_MAX)
  }

  /**
   * The memory is not initialized. All pieces start at the same byte, so a shorter piece shows the
   * start of the one before it. A longer piece may lose those bytes.
   */
  take(length: number): Buffer {
    const kept = length <= KEPT_VIEW_BYTES_MAX ? this.#views[length]! : this.#buffer
    return kept.length === length ? kept : this.#newView(length)
  }

  #newView(length: number): Buffer {
    if (length > this.#buffer.length) this.#allocate(2 * length)
    const view = this.#buffer.subarray(0, length)
    if (length <= KEPT_VIEW_BYTES_MAX) this.#views[length] = view
    return view
  }

  #allocate(bytes: number): void {
    this.#buffer = Buffer.allocUnsafeSlow(bytes)
    this.#views = Array.from({ length: KEPT_VIEW_BYTES_MAX + 1 }, () => this.#buffer)
  }
}
