/**
 * Runs a limited number of tasks at once, in the order of their arrival. A task that finds a free
 * slot starts synchronously. A task that fails does not affect the others.
 */
export class Semaphore {
  /** A queue of two stacks. Taking the first item of a long array or set costs linear time. */
  readonly #arrived: (() => void)[] = []
  #due: (() => void)[] = []
  #free: number

  constructor(slots: number) {
    this.#free = slots
  }

  get isFree(): boolean {
    return this.#free > 0
  }

  /** Takes a turn and does nothing. With one slot, this waits for all earlier tasks. */
  pass(): Promise<void> {
    return this.run(() => {})
  }

  async run<Result>(task: () => Result | Promise<Result>): Promise<Result> {
    if (this.#free > 0) this.#free--
    else await new Promise<void>((resolve) => this.#arrived.push(resolve))
    try {
      return await task()
    } finally {
      if (this.#due.length === 0) this.#due = this.#arrived.splice(0).reverse()
      const next = this.#due.pop()
      if (next === undefined) this.#free++
      else next()
    }
  }
}

/**
 * Starts `work` for the items in order, at most `limit` at once, and no more after a failure.
 * Rejects with the error of the earliest item that fails, but only once no work is running.
 */
export async function mapLimited<Item, Result>(
  items: readonly Item[],
  limit: number,
  work: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = []
  let next = 0
  const errors = new Map<number, unknown>()
  const workOn = async (): Promise<void> => {
    while (next < items.length && errors.size === 0) {
      const index = next++
      try {
        results[index] = await work(items[index]!)
      } catch (error) {
        errors.set(index, error)
      }
    }
  }
  await Promise.all(items.slice(0, limit).map(workOn))
  if (errors.size > 0) throw errors.get(Math.min(...errors.keys()))
  return results
}
