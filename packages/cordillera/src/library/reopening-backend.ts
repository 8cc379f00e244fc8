import { hasCode, sleep } from '@cordillera/base'
import { lackOfSpaceIn } from '@cordillera/runtime'
import { type Backend, keepingAlive } from './backend.js'

/** Each attempt reads the directory, and a full disk rarely clears within a second. */
const RETRY_MS = 1_000
/** A disk that keeps damaging tables needs a person, and each repair keeps a copy of the files. */
export const REOPENS_AFTER_DAMAGE_MAX = 3

/**
 * Opens a standalone database again after a full disk or a damaged table has stopped it. LevelDB
 * refuses all writes once a compaction has failed, and even gets start compactions. Opening repairs
 * what it can. Every other fault stays final, and so does damage that prevents opening.
 */
export class ReopeningBackend implements Backend {
  readonly isStandalone = true
  readonly #open: () => Promise<Backend>
  #current!: Backend
  #attempt: Promise<void> | undefined
  /** Why the last attempt could not open the database again. */
  #openFailure: Error | undefined
  #reopensAfterDamage = 0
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

  get isReopening(): boolean {
    const failure = this.failure()
    if (lackOfSpaceIn(failure) !== undefined) return true
    const mayRepair = this.#openFailure === undefined && this.#reopensAfterDamage < REOPENS_AFTER_DAMAGE_MAX
    return mayRepair && hasCode(failure, 'STATE_DAMAGED')
  }

  failure(): Error | undefined {
    return this.#openFailure ?? this.#current.failure()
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
    this.#openFailure = undefined
    void backend.failed?.then(() => (this.isReopening ? this.#reopen(backend) : undefined))
  }

  async #reopen(failed: Backend): Promise<void> {
    await failed.stop().catch(() => {})
    while (this.#current === failed && this.isReopening && !this.#isStopped) {
      this.#attempt = this.#tryOpen()
      await this.#attempt
      await sleep(failed.clock, RETRY_MS)
    }
  }

  async #tryOpen(): Promise<void> {
    try {
      const backend = await this.#open()
      if (lackOfSpaceIn(this.#current.failure()) === undefined) this.#reopensAfterDamage++
      this.#use(backend)
    } catch (error) {
      this.#openFailure = error as Error
    }
  }
}
