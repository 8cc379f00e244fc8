import type { Key } from '@cordillera/base'
import type { EngineSnapshot } from './state-engine.js'

/** One engine snapshot for all slow reads between two batches. */
export class RefCountedSnapshot {
  readonly #snapshot: EngineSnapshot
  /** Includes the creator, until it calls {@link release}. */
  #users = 1

  constructor(snapshot: EngineSnapshot) {
    this.#snapshot = snapshot
  }

  async read(key: Key): Promise<Uint8Array | undefined> {
    this.#users++
    try {
      return (await this.#snapshot.getMany([key]))[0]
    } finally {
      this.release()
    }
  }

  /** Keeps the snapshot open until the result is closed. */
  borrow(): EngineSnapshot {
    this.#users++
    let isOpen = true
    const close = async (): Promise<void> => {
      if (isOpen) this.release()
      isOpen = false
    }
    return { getMany: (keys) => this.#snapshot.getMany(keys), iterate: (span) => this.#snapshot.iterate(span), close }
  }

  /** The last user closes the snapshot. */
  release(): void {
    // If this fails, closing the engine frees the snapshot.
    if (--this.#users === 0) this.#snapshot.close().catch(() => {})
  }
}
