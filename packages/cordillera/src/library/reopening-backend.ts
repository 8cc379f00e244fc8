import { sleep } from '@cordillera/base'
import { lackOfSpaceIn } from '@cordillera/runtime'
import { type Backend, keepingAlive } from './backend.js'

/** Each attempt reads the directory, and a full disk rarely clears within a second. */
const RETRY_MS = 1_000

/**
 * Opens a standalone database again after a full disk has stopped it. LevelDB refuses all writes
 * once a compaction has failed, and even gets start compactions. Every other fault stays final.
 */
export class ReopeningBackend implements Backend {
  readonly isStandalone = true
  isReopening = false
  readonly #open: () => Promise<Backend>
  #current!: Backend
  #attempt: Promise<void> | undefined
  /** Why the database could not be opened again. */
  #finalFailure: Error | undefined
  #isStopped = false

  constructor(first: Backend, open: () => Promise<Backend>) {
    this.#open = open
    this.#use(first)
  }

  get node(): Backend['node'] {
    return this.#current.node
  }

  get skipsSyncs(): boolean {
    return this.#current.skipsSyncs === true
  }

  get syncReader(): Backend['syncReader'] {
    return this.#current.syncReader
  }

  get spans(): Backend['spans'] {
    return this.#current.spans
  }

  get clock(): Backend['clock'] {
    return this.#current.clock
  }

  get limiter(): Backend['limiter'] {
    return this.#current.limiter
  }

  failure(): Error | undefined {
    return this.#finalFailure ?? this.#current.failure()
  }

  isDirectoryGone(): boolean {
    return this.#current.isDirectoryGone?.() === true
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    if (this.#attempt !== undefined) await keepingAlive(this.#attempt)
    await this.#current.stop()
  }

  #use(backend: Backend): void {
    this.#current = backend
    this.isReopening = false
    void backend.failed?.then((failure) => lackOfSpaceIn(failure) && this.#reopen(backend))
  }

  async #reopen(failed: Backend): Promise<void> {
    this.isReopening = true
    await failed.stop().catch(() => {})
    while (this.#current === failed && this.isReopening && !this.#isStopped) {
      this.#attempt = this.#tryOpen()
      await this.#attempt
      await sleep(failed.clock, RETRY_MS)
    }
  }

  async #tryOpen(): Promise<void> {
    try {
      this.#use(await this.#open())
    } catch (error) {
      if (lackOfSpaceIn(error) !== undefined) return
      this.#finalFailure = error as Error
      this.isReopening = false
    }
  }
}
