/**
 * Records what an application called and what it was told, and checks that against the stored data.
 * Calls overlap, so no single result is the right one. Instead, every write stores values that no
 * other write does, and each value that a read finds must have an explanation.
 */

/** Stored keys and their stored values, as text. Undefined stands for an absent key. */
export type Entries = Map<string, string | undefined>

export interface Call {
  readonly name: string
  /** The entries that it stores if it takes effect. */
  readonly writes: Entries
  readonly reads: Entries
  readonly startMs: number
  /** Positions in the log, which order the events within one millisecond too. */
  readonly start: number
  end: number
  endMs: number
  /** `'ok'`, or the code of its error. */
  outcome: string | undefined
  /** Whether it must have taken effect by `end`, must never do so, or may do so at any time. */
  effect: 'done' | 'none' | 'unknown'
}

/** Enough to show a whole run, unless it is a very long one. */
const LINES_SHOWN_MAX = 300

export class CallHistory {
  readonly calls: Call[] = []
  readonly #lines: string[] = []
  readonly #faults: string[] = []
  readonly #startMs = performance.now()

  /** Adds a line to the log, and returns its position. */
  note(text: string): number {
    return this.#lines.push(`${((performance.now() - this.#startMs) / 1_000).toFixed(4).padStart(9)} s  ${text}`)
  }

  fault(text: string): void {
    this.#faults.push(text)
    this.note(`WRONG: ${text}`)
  }

  begin(what: string, writes: Entries = new Map()): Call {
    const name = `#${this.calls.length} ${what}`
    const [start, startMs] = [this.note(name), performance.now()]
    const pending = { end: Infinity, endMs: Infinity, outcome: undefined, effect: 'unknown' } as const
    const call = { name, writes, reads: new Map(), start, startMs, ...pending }
    this.calls.push(call)
    return call
  }

  end(call: Call, outcome: string): void {
    call.outcome = outcome
    if (call.effect === 'unknown' && outcome !== 'OUTCOME_UNKNOWN') call.effect = outcome === 'ok' ? 'done' : 'none'
    call.end = this.note(`${call.name}: ${outcome}`)
    call.endMs = performance.now()
  }

  /** A repeat with the same idempotency key is no write of its own. It can only confirm the first. */
  mergeRepeat(first: Call, repeat: Call): void {
    if (repeat.effect === 'done') Object.assign(first, { effect: 'done', end: repeat.end })
    repeat.writes.clear()
  }

  /** Checks every read so far. `last` has read all keys, after every other call had ended. */
  checkData(last: Call): void {
    const written = new Set(this.calls.flatMap(({ writes }) => [...writes.keys()]))
    for (const key of written) if (!last.reads.has(key)) last.reads.set(key, undefined)
    for (const call of this.calls) for (const [key, value] of call.reads) this.#checkRead(call, key, value)
    for (const call of this.calls) {
      // Only a put that is alone on its key, or the sole deletion after one, leaves a clear trace.
      const own = [...call.writes].filter(([key, value]) => {
        const [first, ...others] = this.#writersOf(key)
        if (value !== undefined) return others.length === 0
        return first === this.calls[0] && others.length === 1
      })
      const found = own.filter(([key, value]) => last.reads.get(key) === value)
      if (found.length > 0 && found.length < own.length) this.fault(`only a part of ${call.name} is stored`)
    }
  }

  /** Throws the faults so far, with the log. */
  throwIfWrong(): void {
    if (this.#faults.length === 0) return
    throw new Error([...this.#faults, '', ...this.#lines.slice(-LINES_SHOWN_MAX)].join('\n'))
  }

  #writersOf(key: string): Call[] {
    return this.calls.filter(({ writes }) => writes.has(key))
  }

  #checkRead(read: Call, key: string, value: string | undefined): void {
    const writers = this.#writersOf(key).filter((write) => write !== read && write.start < read.end)
    const earlier = writers.filter((write) => write.effect === 'done' && write.end < read.start)
    const sources = writers.filter((write) => write.writes.get(key) === value)
    const explains = (write: Call): boolean =>
      write.effect === 'unknown' || (write.effect === 'done' && earlier.every(({ start }) => start < write.end))
    if (sources.some(explains) || (value === undefined && earlier.length === 0)) return
    const refused = sources.find(({ effect }) => effect === 'none')
    const expected = earlier.at(-1)
    const why = refused
      ? `${refused.name} must have no effect`
      : expected
        ? `${expected.name} wrote ${expected.writes.get(key)}`
        : 'no call wrote that'
    this.fault(`${read.name} found ${key} = ${value}, but ${why}`)
  }
}
