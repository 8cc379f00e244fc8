interface Pending {
  /** Ends with the latest call that runs alone. */
  readonly barrier: Promise<void> | undefined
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
    return after(this.#barrierOf(key), () => call(key))
  }

  write<T>(key: string, call: (key: string) => Promise<T>): Promise<T> {
    const barrier = this.#barrierOf(key)
    const result = after(barrier, () => call(key))
    this.#track(key, { barrier, ended: endOf([this.#pending.get(key)?.ended, result]) })
    return result
  }

  alone<T>(key: string, call: (key: string) => Promise<T>): Promise<T> {
    const result = after(this.#pending.get(key)?.ended ?? this.#clearing, () => call(key))
    const ended = endOf([result])
    this.#track(key, { barrier: ended, ended })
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

  #barrierOf(key: string): Promise<void> | undefined {
    return this.#pending.get(key)?.barrier ?? this.#clearing
  }

  #track(key: string, pending: Pending): void {
    this.#pending.set(key, pending)
    void pending.ended.then(() => this.#pending.get(key) === pending && this.#pending.delete(key))
  }
}

function after<T>(barrier: Promise<void> | undefined, call: () => Promise<T>): Promise<T> {
  return barrier === undefined ? call() : barrier.then(call)
}

async function endOf(calls: readonly unknown[]): Promise<void> {
  await Promise.allSettled(calls)
}
