export interface WindowLimits {
  readonly operationsMax: number
  readonly bytesMax: number
  readonly onBusy?: () => void
  readonly onIdle?: () => void
}

/**
 * Limits the operations in flight, and queues the others in order. Refusing them would save no
 * memory, because the caller is in the same process and already holds a promise for each.
 */
export class OperationWindow {
  readonly #limits: WindowLimits
  readonly #waiting: { readonly bytes: number; readonly start: () => void }[] = []
  /** Index of the first entry of `#waiting` that has not started. */
  #started = 0
  #operations = 0
  #bytes = 0
  #isStarting = false

  constructor(limits: WindowLimits) {
    this.#limits = limits
  }

  /** Starts the operation as soon as there is room. Every operation must call {@link leave}. */
  enter(bytes: number, start: () => void): void {
    if (this.#operations === 0) this.#limits.onBusy?.()
    if (this.#waiting.length === 0 && this.#hasRoom(bytes)) this.#start(bytes, start)
    else this.#waiting.push({ bytes, start })
  }

  leave(bytes: number): void {
    this.#operations--
    this.#bytes -= bytes
    // A refused operation leaves from within its `start`. Recursion would overflow the stack.
    if (this.#isStarting) return
    if (this.#waiting.length > 0) this.#startWaiting()
    if (this.#operations === 0) this.#limits.onIdle?.()
  }

  #startWaiting(): void {
    const waiting = this.#waiting
    this.#isStarting = true
    try {
      while (this.#started < waiting.length && this.#hasRoom(waiting[this.#started]!.bytes)) {
        const { bytes, start } = waiting[this.#started++]!
        this.#start(bytes, start)
      }
    } finally {
      this.#isStarting = false
    }
    if (this.#started < Math.min(waiting.length, TRIM_ENTRIES_MIN)) return
    waiting.splice(0, this.#started)
    this.#started = 0
  }

  #start(bytes: number, start: () => void): void {
    this.#operations++
    this.#bytes += bytes
    start()
  }

  #hasRoom(bytes: number): boolean {
    const { operationsMax, bytesMax } = this.#limits
    return this.#operations === 0 || (this.#operations < operationsMax && this.#bytes + bytes <= bytesMax)
  }
}

/** Started entries are removed in bulk, because each removal shifts the whole queue. */
const TRIM_ENTRIES_MIN = 4096
