import type { RangeId } from '@cordillera/base'
import type { CallKeys } from '@cordillera/ranges'
import type { Admission } from '@cordillera/router'

/** Operations that wait for lost ranges may fill this many windows before they delay others. */
const LOST_WINDOWS_MAX = 4

/** `movedAtMs` is the last time at which the queue moved because the cluster had answered. */
type Start = (movedAtMs: number) => void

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
  /** Its users set this. A wait in a queue that moves does not count against a deadline. */
  movedAtMs = Number.NEGATIVE_INFINITY
  readonly #limits: WindowLimits
  readonly #waiting = new Line()
  /** Operations that have stepped out of `#waiting` because this range is lost. */
  readonly #aside = new Map<RangeId, Line>()
  /** The lines that may be able to move. The last one goes first, and `#waiting` is always there. */
  #lines = [this.#waiting]
  #admission: Admission | undefined
  #queued = 0
  #operations = 0
  #bytes = 0
  #isStarting = false

  constructor(limits: WindowLimits) {
    this.#limits = limits
  }

  get hasQueue(): boolean {
    return this.#queued > 0
  }

  /** From now on, operations on healthy ranges overtake those on lost ones. Idempotent. */
  follow(admission: Admission): void {
    this.#admission = admission
    admission.onMeasured.add(this.#onMeasured)
  }

  /**
   * Starts the operation as soon as there is room. Every operation must call {@link leave}.
   * An urgent one starts at once, so it must be small. Returns its entry if it had to queue.
   */
  enter(bytes: number, start: Start, keys: CallKeys = [], isUrgent = false): Waiting | undefined {
    if (this.#operations === 0) this.#limits.onBusy?.()
    if (isUrgent || (this.#queued === 0 && this.#hasRoom(bytes, 0))) {
      this.#start(bytes, start, this.movedAtMs)
      return undefined
    }
    const entry = { bytes, start, keys }
    this.#waiting.push(entry)
    this.#queued++
    this.#startWaiting()
    return entry
  }

  /** Frees the entry's keys and values. If its operation has not started, it never will. */
  withdraw(entry: Waiting): void {
    entry.bytes = 0
    entry.keys = []
    entry.start = this.#skip
  }

  readonly #skip = (): void => this.leave(0)

  leave(bytes: number): void {
    this.#operations--
    this.#bytes -= bytes
    this.#startWaiting()
  }

  readonly #onMeasured = (): void => {
    for (const [rangeId, line] of this.#aside) if (line.first === undefined) this.#aside.delete(rangeId)
    this.#lines = [this.#waiting, ...this.#aside.values()]
    if (this.#queued > 0) this.#startWaiting()
  }

  #startWaiting(): void {
    // A refused operation leaves from within its `start`. Recursion would overflow the stack.
    if (this.#isStarting) return
    this.#isStarting = true
    try {
      while (this.#queued > 0 && this.#tryMoveFirst());
    } finally {
      this.#isStarting = false
    }
    if (this.#operations + this.#queued === 0) this.#limits.onIdle?.()
  }

  #tryMoveFirst(): boolean {
    const line = this.#lines.at(-1)!
    const { first } = line
    if (first === undefined) return line !== this.#waiting && this.#lines.pop() === line
    if (!this.#hasRoom(first.bytes, LOST_WINDOWS_MAX)) return false
    // Only healthy ranges may use the room beyond the window.
    const lost = this.#hasRoom(first.bytes, 0) ? undefined : this.#admission?.lostRangeOf(first.keys)
    if (lost === undefined) {
      this.#queued--
      // While a range is lost, the success of others is no progress for the operations on it.
      const isStuck = line !== this.#waiting && this.#admission!.lost.operations > 0
      this.#start(first.bytes, line.take().start, isStuck ? line.movedAtMs : this.movedAtMs)
    } else if (this.#aside.get(lost) === line) this.#lines.pop()
    else (this.#aside.get(lost) ?? this.#aside.set(lost, new Line(this.movedAtMs)).get(lost)!).push(line.take())
    return true
  }

  #start(bytes: number, start: Start, movedAtMs: number): void {
    this.#operations++
    this.#bytes += bytes
    start(movedAtMs)
  }

  #hasRoom(bytes: number, lostWindows: number): boolean {
    const { operationsMax, bytesMax } = this.#limits
    const lost = this.#admission?.lost
    const operations = this.#operations - Math.min(lost?.operations ?? 0, lostWindows * operationsMax)
    const heldBytes = this.#bytes - Math.min(lost?.bytes ?? 0, lostWindows * bytesMax)
    return this.#operations === 0 || (operations < operationsMax && heldBytes + bytes <= bytesMax)
  }
}

/** Started entries are removed in bulk, because each removal shifts the whole queue. */
const TRIM_ENTRIES_MIN = 4096

export interface Waiting {
  bytes: number
  start: Start
  keys: CallKeys
}

class Line {
  readonly #entries: Waiting[] = []
  #taken = 0

  /** `movedAtMs` is that of the window, at the time when this line began. */
  constructor(readonly movedAtMs = Number.NEGATIVE_INFINITY) {}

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
