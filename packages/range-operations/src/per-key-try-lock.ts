/** Allows one running action per key. */
export class PerKeyTryLock<Key> {
  readonly #keys = new Set<Key>()

  get size(): number {
    return this.#keys.size
  }

  has(key: Key): boolean {
    return this.#keys.has(key)
  }

  /** Starts the action in this turn, or resolves to `running` if the key is busy. */
  async run<T>(key: Key, action: () => Promise<T>): Promise<T | 'running'> {
    if (this.#keys.has(key)) return 'running'
    this.#keys.add(key)
    try {
      return await action()
    } finally {
      this.#keys.delete(key)
    }
  }
}
