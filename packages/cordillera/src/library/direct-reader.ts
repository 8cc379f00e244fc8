import { Deferred, type Key, type Version } from '@cordillera/base'
import type { Call, DirectReads, OpenSnapshot } from '@cordillera/database'
import type { KeySpan, ScanPage, ScanPlan, VersionedValue } from '@cordillera/ranges'
import type { Backend } from './backend.js'
import { TurnBudget } from './turn-budget.js'

/** Further scans that miss the cache wait in the queues of the limiter and the router. */
const WAITING_SCANS_MAX = 128
/** Further transactions wait in the limiter's queue, so that a burst does not run all at once. */
const TRANSACTIONS_MAX = 256

/** The ordinary path, which takes every hard case. */
export interface Requests {
  readonly isReadOnly: boolean
  scan(plan: ScanPlan, call?: Call): Promise<ScanPage>
  /** Counts a wait as an operation, which an abort ends and `close` waits for. */
  awaited<Result>(wait: Promise<Result>, call?: Call): Promise<Result>
}

/** Reads from a standalone node in this thread, without the limiter and the router. */
export class DirectReader implements DirectReads {
  readonly #backend: Backend
  readonly #requests: Requests
  readonly #turn: TurnBudget
  #waitingScans = 0
  #transactions = 0

  constructor(backend: Backend, requests: Requests) {
    this.#backend = backend
    this.#requests = requests
    this.#turn = new TurnBudget(backend.clock)
  }

  /** Set while results may be waiting. They are delivered first. */
  get nextTurn(): Promise<void> | undefined {
    return this.#turn.nextTurn
  }

  tryGet(key: Key, at: Version): VersionedValue | undefined | 'deferred' {
    const reader = this.#tryRead()
    if (reader === undefined) return 'deferred'
    const found = reader.tryGet(key, at)
    if (typeof found === 'object') this.#turn.charge(found.value.length)
    return this.#isCurrent() ? found : 'deferred'
  }

  tryOpenSnapshot(spans?: readonly KeySpan[]): OpenSnapshot | undefined {
    return this.#isCurrent() ? this.#tryRead()?.tryOpenSnapshot(spans) : undefined
  }

  /** Like {@link tryOpenSnapshot}, for a transaction. */
  tryBegin(): OpenSnapshot | undefined {
    const hasRoom = this.#transactions < TRANSACTIONS_MAX && !this.#backend.limiter.hasQueue
    const snapshot = hasRoom ? this.tryOpenSnapshot() : undefined
    if (snapshot === undefined) return undefined
    this.#transactions++
    const close = (): void => {
      this.#transactions--
      snapshot.close()
    }
    return { version: snapshot.version, close }
  }

  scan(plan: ScanPlan, call?: Call, acceptsText = false): ScanPage | Promise<ScanPage> {
    const reader =
      this.#waitingScans < WAITING_SCANS_MAX && !call?.cancellation?.isAborted ? this.#tryRead() : undefined
    if (reader === undefined) return this.#requests.scan(plan, call)
    let answer: { readonly page: ScanPage | undefined } | undefined
    let later: Deferred<ScanPage | undefined> | undefined
    this.#waitingScans++
    reader.scan(plan, acceptsText, (page) => {
      this.#waitingScans--
      if (later === undefined) answer = { page }
      else later.resolve(page)
    })
    if (answer !== undefined) return this.#orRequest(answer.page, plan, call)
    later = new Deferred()
    return this.#requests.awaited(later.promise, call).then((page) => this.#orRequest(page, plan, call))
  }

  pause(): Promise<void> | undefined {
    return this.#turn.pause(this.#backend.limiter.isBusy)
  }

  #orRequest(page: ScanPage | undefined, plan: ScanPlan, call: Call | undefined): ScanPage | Promise<ScanPage> {
    return page !== undefined && this.#isCurrent() ? page : this.#requests.scan(plan, call)
  }

  /** Returns the node's reader, unless the node has stopped or the turn has had its share of reads. */
  #tryRead(): Backend['syncReader'] {
    return this.#backend.failure() === undefined && this.#turn.tryRead() ? this.#backend.syncReader : undefined
  }

  /** A writer may take the directory from a read-only node, and delete the files under a read. */
  #isCurrent(): boolean {
    return !this.#requests.isReadOnly || this.#backend.checkDirectory?.() === undefined
  }
}
