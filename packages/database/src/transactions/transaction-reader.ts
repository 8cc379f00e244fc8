import type { Key, Version } from '@cordillera/base'
import type { VersionedValue } from '@cordillera/ranges'
import type { Call, StoreTransactions } from '../store/database-store.js'
import { GetReadAhead } from './get-read-ahead.js'

/** The first gets of an attempt are plain requests, which small transactions share with each other. */
export const PLAIN_GETS = 16
/** After this long without a request, a get sends one, so that the event loop can turn. */
export const TURN_MS_MAX = 4

type Host = Pick<StoreTransactions, 'get' | 'tryGetSync' | 'scan' | 'now'>

/**
 * Answers the gets of a large transaction without a request where it can. It reads the data of this
 * thread directly, and any other through a {@link GetReadAhead}. The results are those of requests,
 * and the read set is kept above this class, so it has no effect on conflicts.
 */
export class TransactionReader {
  readonly #host: Host
  #gets = 0
  #readAhead: GetReadAhead | undefined
  #answeredAtMs = Number.NEGATIVE_INFINITY

  constructor(host: Host) {
    this.#host = host
  }

  get(key: Key, at: Version, call?: Call): Promise<VersionedValue | undefined> {
    const host = this.#host
    if (++this.#gets <= PLAIN_GETS) return host.get(key, at, call)
    const found = host.now() - this.#answeredAtMs < TURN_MS_MAX ? this.#tryGet(key, at) : 'deferred'
    return found === 'deferred' ? host.get(key, at, call).then(this.#onAnswer) : Promise.resolve(found)
  }

  /** Call this before the attempt's snapshot closes. */
  endAttempt(): void {
    this.#readAhead?.endRun()
    this.#readAhead = undefined
    this.#gets = 0
  }

  #tryGet(key: Key, at: Version): VersionedValue | undefined | 'deferred' {
    const found = this.#host.tryGetSync === undefined ? 'remote' : this.#host.tryGetSync(key, at)
    if (found !== 'remote') return found
    if (this.#readAhead?.at !== at) {
      this.#readAhead?.endRun()
      this.#readAhead = new GetReadAhead(this.#host, at)
    }
    return this.#readAhead.tryGet(key)
  }

  readonly #onAnswer = (found: VersionedValue | undefined): VersionedValue | undefined => {
    this.#answeredAtMs = this.#host.now()
    return found
  }
}
