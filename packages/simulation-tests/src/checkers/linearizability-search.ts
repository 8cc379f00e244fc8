import { describeOperation, type Operation } from './operation.js'

interface Known {
  readonly operation: Operation
  readonly isRead: boolean
  readonly value: number
  readonly expected: number | undefined
  readonly invokedAt: number
  readonly returnedAt: number
}

/** A search frame: one placed write, the reads placed after it, and the writes to try next. */
interface Step {
  readonly previousValue: number
  readonly write: Choice | undefined
  readonly reads: readonly number[]
  readonly lowBefore: number
  readonly choices: readonly Choice[]
  next: number
}

type Choice =
  | { readonly kind: 'known'; readonly at: number; readonly value: number }
  | { readonly kind: 'unknown'; readonly value: number }

/** The number of the initial, absent value. */
const NOTHING = 0
/** Stands for any value with no reads left. */
const DEAD = -1

/**
 * Searches for a linear order of the operations on one register. This is Wing and Gong's algorithm
 * with Lowe's cache of refuted states ("Testing for linearizability", 2017). A conditional write
 * counts as an atomic read and write.
 *
 * These shortcuts keep the search exact, and nearly linear on real histories:
 * - A read of the current value is placed at once.
 * - A value is not overwritten if it has reads left but no writes.
 * - Writes of one value are placed in order of return, unknown writes in order of invocation.
 * - Values with no reads left are interchangeable.
 * - If only one unknown write can explain a read, it happened before that read returned.
 * - An unknown write whose value is never read is dropped.
 */
export class LinearizabilitySearch {
  /** In order of invocation. */
  readonly #known: readonly Known[]
  /** For each value, the sorted invocation times of its unknown writes. */
  readonly #unknown: ReadonlyMap<number, readonly number[]>
  readonly #unknownUsed = new Map<number, number>()
  readonly #readsLeft: number[]
  readonly #writesLeft: number[]
  readonly #placed: Uint8Array
  /** Visited states, with the number of unknown writes of each value that each visit had used. */
  readonly #refuted = new Map<string, number[][]>()
  /** Index of the first unplaced operation. */
  #low = 0
  #placedCount = 0
  #value = NOTHING
  #deepestCount = -1
  #deepest = ''
  readonly #values: (string | null)[] = [null]

  constructor(operations: readonly Operation[]) {
    const { known, unknown } = this.#prepare(operations)
    this.#known = known
    this.#unknown = unknown
    this.#placed = new Uint8Array(known.length)
    this.#readsLeft = this.#values.map(() => 0)
    this.#writesLeft = this.#values.map(() => 0)
    for (const { isRead, value, expected } of known) {
      ;(isRead ? this.#readsLeft : this.#writesLeft)[value]!++
      if (expected !== undefined) this.#readsLeft[expected]!++
    }
    for (const [value, invocations] of unknown) this.#writesLeft[value]! += invocations.length
  }

  /** Returns undefined if an order exists. Otherwise describes where the best attempt failed. */
  run(): string | undefined {
    const steps: Step[] = [this.#step(undefined)]
    for (let step = steps.at(-1); step !== undefined; step = steps.at(-1)) {
      if (this.#placedCount === this.#known.length) return undefined
      const choice = step.choices[step.next++]
      if (choice === undefined) {
        this.#undo(step)
        steps.pop()
      } else if (this.#value !== choice.value || choice.kind === 'known') {
        steps.push(this.#step(choice))
      }
    }
    return this.#deepest
  }

  #prepare(operations: readonly Operation[]): { known: Known[]; unknown: Map<number, number[]> } {
    const numbers = new Map<string | null, number>([[null, NOTHING]])
    const numberOf = (value: string | null): number => {
      const number = numbers.get(value) ?? numbers.size
      if (!numbers.has(value)) {
        numbers.set(value, number)
        this.#values.push(value)
      }
      return number
    }
    const writesOf = new Map<number, number>()
    const readBy = new Map<number, number>()
    for (const { kind, value, expected, returnedAt } of operations) {
      const number = numberOf(kind === 'delete' ? null : value)
      if (kind !== 'get') writesOf.set(number, (writesOf.get(number) ?? 0) + 1)
      const read = kind === 'get' ? number : expected === undefined ? undefined : numberOf(expected)
      if (read === undefined || !Number.isFinite(returnedAt)) continue
      readBy.set(read, Math.min(readBy.get(read) ?? Number.POSITIVE_INFINITY, returnedAt))
    }
    const known: Known[] = []
    const unknown = new Map<number, number[]>()
    for (const operation of operations) {
      const isRead = operation.kind === 'get'
      const value = numberOf(operation.kind === 'delete' ? null : operation.value)
      let { invokedAt, returnedAt } = operation
      if (!Number.isFinite(returnedAt)) {
        const readAt = readBy.get(value)
        if (isRead || readAt === undefined) continue
        if (value === NOTHING || writesOf.get(value) !== 1) {
          unknown.set(value, [...(unknown.get(value) ?? []), invokedAt])
          continue
        }
        returnedAt = readAt
      }
      const expected = operation.expected === undefined ? undefined : numberOf(operation.expected)
      known.push({ operation, isRead, value, expected, invokedAt, returnedAt })
    }
    known.sort((a, b) => a.invokedAt - b.invokedAt)
    for (const invocations of unknown.values()) invocations.sort((a, b) => a - b)
    return { known, unknown }
  }

  /** Places a write, then every read that it enables. */
  #step(choice: Choice | undefined): Step {
    const [previousValue, lowBefore] = [this.#value, this.#low]
    if (choice !== undefined) {
      if (choice.kind === 'known') {
        this.#place(choice.at)
        const { expected } = this.#known[choice.at]!
        if (expected !== undefined) this.#readsLeft[expected]!--
      } else this.#unknownUsed.set(choice.value, (this.#unknownUsed.get(choice.value) ?? 0) + 1)
      this.#writesLeft[choice.value]!--
      this.#value = choice.value
    }
    const reads = this.#placeReads()
    const choices = this.#isNew() ? this.#choices() : []
    if (this.#placedCount > this.#deepestCount) this.#noteDeepest()
    return { previousValue, write: choice, reads, lowBefore, choices, next: 0 }
  }

  #undo(step: Step): void {
    for (const at of step.reads) {
      this.#placed[at] = 0
      this.#placedCount--
      this.#readsLeft[this.#value]!++
    }
    const { write } = step
    if (write !== undefined) {
      this.#writesLeft[write.value]!++
      if (write.kind === 'unknown') this.#unknownUsed.set(write.value, this.#unknownUsed.get(write.value)! - 1)
      else {
        this.#placed[write.at] = 0
        this.#placedCount--
        const { expected } = this.#known[write.at]!
        if (expected !== undefined) this.#readsLeft[expected]!++
      }
    }
    this.#value = step.previousValue
    this.#low = step.lowBefore
  }

  #place(at: number): void {
    this.#placed[at] = 1
    this.#placedCount++
    while (this.#placed[this.#low] === 1) this.#low++
  }

  #placeReads(): number[] {
    const reads: number[] = []
    for (let again = true; again;) {
      again = false
      for (const at of this.#open()) {
        const { isRead, value } = this.#known[at]!
        if (!isRead || value !== this.#value) continue
        this.#place(at)
        this.#readsLeft[value]!--
        reads.push(at)
        again = true
      }
    }
    return reads
  }

  /** The unplaced operations that no other unplaced operation precedes. */
  #open(): number[] {
    const open: number[] = []
    let firstReturn = Number.POSITIVE_INFINITY
    for (let at = this.#low; at < this.#known.length; at++) {
      if (this.#placed[at] === 1) continue
      const { invokedAt, returnedAt } = this.#known[at]!
      if (invokedAt > firstReturn) break
      firstReturn = Math.min(firstReturn, returnedAt)
      open.push(at)
    }
    // `firstReturn` may have dropped since an operation was added.
    return open.filter((at) => this.#known[at]!.invokedAt <= firstReturn)
  }

  #choices(): Choice[] {
    const isDead = this.#readsLeft[this.#value] === 0
    const open = this.#open()
    const conditional = open.filter((at) => this.#known[at]!.expected === this.#value).map((at) => this.#choose(at))
    if (!isDead && this.#writesLeft[this.#value] === 0) return conditional
    let firstReturn = Number.POSITIVE_INFINITY
    // Among interchangeable writes, the one that returns first can always go first.
    const firstByValue = new Map<number, number>()
    for (const at of open) {
      const { isRead, value, expected, returnedAt } = this.#known[at]!
      firstReturn = Math.min(firstReturn, returnedAt)
      if (isRead || expected !== undefined) continue
      const sort = this.#readsLeft[value] === 0 ? DEAD : value
      const former = firstByValue.get(sort)
      if (former === undefined || returnedAt < this.#known[former]!.returnedAt) firstByValue.set(sort, at)
    }
    const dead = firstByValue.get(DEAD)
    if (dead !== undefined && isDead) return [this.#choose(dead)]
    const choices = [...conditional, ...Array.from(firstByValue.values(), (at) => this.#choose(at))]
    for (const [value, invocations] of this.#unknown) {
      const invokedAt = invocations[this.#unknownUsed.get(value) ?? 0]
      if (invokedAt === undefined || invokedAt > firstReturn || this.#readsLeft[value] === 0) continue
      choices.push({ kind: 'unknown', value })
    }
    return choices
  }

  #choose(at: number): Choice {
    return { kind: 'known', at, value: this.#known[at]!.value }
  }

  #isNew(): boolean {
    let state = `${this.#low}|${this.#readsLeft[this.#value] === 0 ? DEAD : this.#value}`
    let left = this.#placedCount - this.#low
    for (let at = this.#low; left > 0; at++) {
      if (this.#placed[at] === 0) continue
      left--
      state += `,${at}`
    }
    const used = Array.from(this.#unknown.keys(), (value) => this.#unknownUsed.get(value) ?? 0)
    const seen = this.#refuted.get(state)
    if (seen === undefined) this.#refuted.set(state, [used])
    // A visit that had used fewer unknown writes had all the options of this one.
    else if (seen.some((fewer) => fewer.every((count, i) => count <= used[i]!))) return false
    else seen.push(used)
    return true
  }

  #noteDeepest(): void {
    this.#deepestCount = this.#placedCount
    const open = this.#open().map((at) => describeOperation(this.#known[at]!.operation))
    const value = this.#values[this.#value]
    const reader = this.#known.find(
      ({ isRead, value }, at) => isRead && value === this.#value && this.#placed[at] === 0,
    )
    const waits = reader === undefined ? '' : `; ${describeOperation(reader.operation)} still waits for it`
    this.#deepest =
      `after ${this.#placedCount} of ${this.#known.length} operations the value is ` +
      `${value === null ? 'nothing' : JSON.stringify(value)}${waits}; none of these can come next: ${open.slice(0, 8).join('; ')}`
  }
}
