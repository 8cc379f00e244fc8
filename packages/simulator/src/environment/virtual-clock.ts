import { assert, type Clock, type Timer } from '@cordillera/base'

/**
 * Calls `turn` until it returns false, and drains all promise jobs between calls. Only the
 * platform's event loop can do that: see {@link turnsBy}.
 */
export type RunTurns = (turn: () => boolean) => Promise<void>

/** Turns are batched, because each pass of the event loop costs a system call. */
const TURNS_PER_PASS = 64

/**
 * Runs turns on Node's event loop, which drains all promise jobs before each `setImmediate`
 * callback. This is the simulator's only use of the real event loop. Real I/O and real timers can
 * run only between a call of `onPassEnd` and the next turn.
 */
export function turnsBy(setImmediate: (callback: () => void) => unknown, onPassEnd?: () => void): RunTurns {
  return (turn) =>
    new Promise((resolve, reject) => {
      let isOver = false
      const run = (): void => {
        if (isOver) return
        try {
          if (turn()) return
          resolve()
        } catch (error) {
          reject(error)
        }
        isOver = true
      }
      const pass = (): void => {
        if (isOver) return
        onPassEnd?.()
        for (let i = 0; i < TURNS_PER_PASS; i++) setImmediate(run)
        setImmediate(pass)
      }
      pass()
    })
}

/** More turns than this without time advancing count as a livelock. */
const TURNS_AT_ONE_MOMENT_MAX = 1_000_000
const WALL_ORIGIN_MS = 1_767_225_600_000

/**
 * A clock that jumps from event to event. Events run in order of time, then of registration.
 *
 * A turn is one callback and all the promise jobs it causes. As in Node, due timers run before
 * deferred callbacks. A callback deferred by a deferred callback waits for the next round.
 */
export class VirtualClock implements Clock {
  readonly #runTurns: RunTurns
  readonly #events = new EventQueue()
  #nowMs = 0
  #deferred: (() => void)[] = []
  #round: (() => void)[] = []
  #roundAt = 0
  #turnsAtMoment = 0
  #isRunning = false
  turns = 0

  constructor(options: { readonly runTurns: RunTurns }) {
    this.#runTurns = options.runTurns
  }

  now(): number {
    return this.#nowMs
  }

  upMs(): number {
    return this.now()
  }

  wallMs(): number {
    return WALL_ORIGIN_MS + this.#nowMs
  }

  after(delayMs: number, callback: () => void): Timer {
    return this.#events.add(this.#nowMs + Math.max(0, delayMs), callback)
  }

  defer(callback: () => void): void {
    this.#deferred.push(callback)
  }

  /**
   * Advances time until the condition holds, which is tested before every turn. Returns false after
   * `timeoutMs`. Rejects if a callback throws.
   */
  async runUntil(condition: () => boolean, timeoutMs: number): Promise<boolean> {
    assert(!this.#isRunning, 'runUntil calls do not overlap')
    this.#isRunning = true
    const endMs = this.#nowMs + timeoutMs
    let outcome: boolean | undefined
    try {
      await this.#runTurns(() => {
        if (condition()) outcome = true
        else if (!this.#turn(endMs)) outcome = false
        return outcome === undefined
      })
    } finally {
      this.#isRunning = false
    }
    if (outcome === false) this.#nowMs = endMs
    return outcome!
  }

  async run(durationMs: number): Promise<void> {
    await this.runUntil(() => false, durationMs)
  }

  /** Runs one callback. Returns false if none is due by `endMs`. */
  #turn(endMs: number): boolean {
    const atMs = this.#events.nextAtMs()
    if (this.#roundAt === this.#round.length && this.#deferred.length > 0 && atMs > this.#nowMs) {
      this.#round = this.#deferred
      this.#roundAt = 0
      this.#deferred = []
    }
    if (this.#roundAt < this.#round.length) {
      const deferred = this.#round[this.#roundAt++]!
      this.#count()
      deferred()
      return true
    }
    if (this.#events.isEmpty || atMs > endMs) return false
    if (atMs > this.#nowMs) {
      this.#nowMs = atMs
      this.#turnsAtMoment = 0
    }
    this.#count()
    this.#events.take()()
    return true
  }

  #count(): void {
    this.turns++
    this.#turnsAtMoment++
    assert(this.#turnsAtMoment < TURNS_AT_ONE_MOMENT_MAX, 'virtual time advances (no livelock)')
  }
}

/** The clock of one process. Its callbacks never run after {@link ProcessClock.kill}. */
export class ProcessClock implements Clock {
  readonly #clock: Clock
  #isAlive = true

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get isAlive(): boolean {
    return this.#isAlive
  }

  now(): number {
    return this.#clock.now()
  }

  upMs(): number {
    return this.#clock.upMs()
  }

  wallMs(): number {
    return this.#clock.wallMs()
  }

  after(delayMs: number, callback: () => void): Timer {
    return this.#clock.after(delayMs, () => {
      if (this.#isAlive) callback()
    })
  }

  defer(callback: () => void): void {
    this.#clock.defer(() => {
      if (this.#isAlive) callback()
    })
  }

  kill(): void {
    this.#isAlive = false
  }
}

class ScheduledEvent implements Timer {
  readonly atMs: number
  readonly order: number
  callback: (() => void) | undefined

  constructor(atMs: number, order: number, callback: () => void) {
    this.atMs = atMs
    this.order = order
    this.callback = callback
  }

  cancel(): void {
    this.callback = undefined
  }

  isBefore(other: ScheduledEvent): boolean {
    return this.atMs < other.atMs || (this.atMs === other.atMs && this.order < other.order)
  }
}

/** A binary heap. Cancelled events are removed when they reach the top. */
class EventQueue {
  readonly #heap: ScheduledEvent[] = []
  #order = 0

  add(atMs: number, callback: () => void): ScheduledEvent {
    const event = new ScheduledEvent(atMs, this.#order++, callback)
    const heap = this.#heap
    let at = heap.length
    heap.push(event)
    while (at > 0) {
      const parent = (at - 1) >> 1
      if (!event.isBefore(heap[parent]!)) break
      heap[at] = heap[parent]!
      at = parent
    }
    heap[at] = event
    return event
  }

  get isEmpty(): boolean {
    return this.#heap.length === 0
  }

  /** Infinity if there is no event. */
  nextAtMs(): number {
    while (this.#heap.length > 0 && this.#heap[0]!.callback === undefined) this.#removeFirst()
    return this.isEmpty ? Number.POSITIVE_INFINITY : this.#heap[0]!.atMs
  }

  /** Removes the first event, which must exist, and returns its callback. */
  take(): () => void {
    const event = this.#heap[0]!
    const callback = event.callback!
    this.#removeFirst()
    event.callback = undefined
    return callback
  }

  #removeFirst(): void {
    const heap = this.#heap
    const last = heap.pop()!
    if (heap.length === 0) return
    let at = 0
    for (;;) {
      let child = 2 * at + 1
      if (child >= heap.length) break
      if (child + 1 < heap.length && heap[child + 1]!.isBefore(heap[child]!)) child++
      if (!heap[child]!.isBefore(last)) break
      heap[at] = heap[child]!
      at = child
    }
    heap[at] = last
  }
}
