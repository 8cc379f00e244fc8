export interface WindowLimits {
  readonly operationsMax: number
  readonly bytesMax: number
  /** Urgent operations may exceed `operationsMax` by this many. */
  readonly urgentMax?: number
  readonly onBusy?: () => void
  readonly onIdle?: () => void
}

/**
 * Limits the operations in flight, and queues the others in order. Refusing them would save no
 * memory, because the caller is in the same process and already holds a promise for each.
 */
export class OperationWindow {
  readonly #limits: WindowLimits
  readonly #waiting = new Line()
  readonly #urgent = new Line()
  #operations = 0
  #bytes = 0
  #isStarting = false

  constructor(limits: WindowLimits) {
    this.#limits = limits
  }

  /**
   * Starts the operation as soon as there is room. Every operation must call {@link leave}.
   *
   * An urgent one overtakes the others, and has room even if they are all stuck. It must be small.
   */
  enter(bytes: number, start: () => void, isUrgent = false): void {
    if (this.#operations === 0) this.#limits.onBusy?.()
    const line = isUrgent ? this.#urgent : this.#waiting
    if (line.first === undefined && (isUrgent ? this.#hasUrgentRoom() : this.#hasRoom(bytes))) this.#start(bytes, start)
    else line.push({ bytes, start })
  }

  leave(bytes: number): void {
    this.#operations--
    this.#bytes -= bytes
    // A refused operation leaves from within its `start`. Recursion would overflow the stack.
    if (this.#isStarting) return
    if ((this.#waiting.first ?? this.#urgent.first) !== undefined) this.#startWaiting()
    if (this.#operations === 0) this.#limits.onIdle?.()
  }

  #startWaiting(): void {
    this.#isStarting = true
    try {
      for (let next = this.#takeNext(); next !== undefined; next = this.#takeNext()) this.#start(next.bytes, next.start)
    } finally {
      this.#isStarting = false
    }
  }

  #takeNext(): Waiting | undefined {
    if (this.#urgent.first !== undefined) return this.#hasUrgentRoom() ? this.#urgent.take() : undefined
    const { first } = this.#waiting
    return first !== undefined && this.#hasRoom(first.bytes) ? this.#waiting.take() : undefined
  }

  #hasUrgentRoom(): boolean {
    return this.#operations < this.#limits.operationsMax + (this.#limits.urgentMax ?? 0)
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

interface Waiting {
  readonly bytes: number
  readonly start: () => void
}

class Line {
  readonly #entries: Waiting[] = []
  #taken = 0

  get first(): Waiting | undefined {
    return this.#taken < this.#entries.length ? this.#entries[this.#taken] : undefined
  }

  push(entry: Waiting): void {
    this.#entries.push(entry)
  }

  take(): Waiting {
    const entry = this.#entries[this.#taken++]!
    if (this.#taken >= Math.min(this.#entries.length, TRIM_ENTRIES_MIN)) {
      this.#entries.splice(0, this.#taken)
      this.#taken = 0
    }
    return entry
  }
}
