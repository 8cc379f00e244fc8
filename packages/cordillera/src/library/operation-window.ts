/**
 * How many operations of a process's own are with its node at one time. The rest waits here, in order, instead of being
 * refused: who asks shares its memory with who answers, and holds a promise for each operation already.
 */
export interface WindowLimits {
  readonly operationsMax: number
  readonly bytesMax: number
  /** Something is under way now; nothing is any more. */
  readonly onBusy: () => void
  readonly onIdle: () => void
}

export class OperationWindow {
  readonly #limits: WindowLimits
  readonly #waiting: { readonly bytes: number; readonly start: () => void }[] = []
  /** Of `#waiting`, how many have started. */
  #started = 0
  #operations = 0
  #bytes = 0
  #isStarting = false

  constructor(limits: WindowLimits) {
    this.#limits = limits
  }

  /** Starts the operation when there is room; true: at once. Each is followed by a {@link leave}. */
  enter(bytes: number, start: () => void): boolean {
    if (this.#operations === 0) this.#limits.onBusy()
    const isNext = this.#waiting.length === 0 && this.#hasRoom(bytes)
    if (isNext) this.#start(bytes, start)
    else this.#waiting.push({ bytes, start })
    return isNext
  }

  leave(bytes: number): void {
    this.#operations--
    this.#bytes -= bytes
    // A refused operation leaves from within its `start`. Recursion would overflow the stack.
    if (this.#isStarting) return
    if (this.#waiting.length > 0) this.#startWaiting()
    if (this.#operations === 0) this.#limits.onIdle()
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
    if (this.#started < Math.min(waiting.length, FORGOTTEN_AT_ONCE)) return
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

/** So many at least of what has started are taken out of the queue at once: that moves the rest of it. */
const FORGOTTEN_AT_ONCE = 4096
