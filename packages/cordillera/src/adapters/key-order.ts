interface Pending {
  /** Ends with the latest call that runs alone. */
  readonly gate: Promise<void> | undefined
  /** Ends when all writes of the key have ended. */
  readonly ended: Promise<void>
}

/**
 * The database keeps the order of single writes. A call that reads and then writes must run alone on
 * its key, or a later write could overtake it. Other calls wait only for such calls and for `clear`.
 */
export class KeyOrder {
  readonly #pending = new Map<string, Pending>()
  #clearing: Promise<void> | undefined

  read<T>(key: string, call: (key: string) => Promise<T>): Promise<T> {
    return after(this.#gateOf(key), () => call(key))
  }

  write<T>(key: string, call: (key: string) => Promise<T>): Promise<T> {
    const gate = this.#gateOf(key)
    const result = after(gate, () => call(key))
    this.#track(key, { gate, ended: endOf([this.#pending.get(key)?.ended, result]) })
    return result
  }

  alone<T>(key: string, call: (key: string) => Promise<T>): Promise<T> {
    const result = after(this.#pending.get(key)?.ended ?? this.#clearing, () => call(key))
    const ended = endOf([result])
    this.#track(key, { gate: ended, ended })
    return result
  }

  /** Runs alone on all keys. */
  clear(call: () => Promise<void>): Promise<void> {
    const result = endOf([this.#clearing, ...[...this.#pending.values()].map(({ ended }) => ended)]).then(call)
    this.#pending.clear()
    const ended = endOf([result])
    this.#clearing = ended
    void ended.then(() => {
      if (this.#clearing === ended) this.#clearing = undefined
    })
    return result
  }

  #gateOf(key: string): Promise<void> | undefined {
    return this.#pending.get(key)?.gate ?? this.#clearing
  }

  #track(key: string, pending: Pending): void {
    this.#pending.set(key, pending)
    void pending.ended.then(() => this.#pending.get(key) === pending && this.#pending.delete(key))
  }
}

function after<T>(gate: Promise<void> | undefined, call: () => Promise<T>): Promise<T> {
  return gate === undefined ? call() : gate.then(call)
}

async function endOf(calls: readonly unknown[]): Promise<void> {
  await Promise.allSettled(calls)
}
