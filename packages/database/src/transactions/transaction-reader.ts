import type { Key, Version } from '@cordillera/base'
import type { VersionedValue } from '@cordillera/ranges'
import type { ReadResult, TransactionHost } from '@cordillera/router'
import type { Call, StoreTransactions } from '../store/database-store.js'
import { GetReadAhead } from './get-read-ahead.js'

/**
 * The first gets of an attempt need no pause, because the attempt ends with one. If they are remote,
 * they are plain requests, which small transactions share.
 */
export const PLAIN_GETS = 16

type Host = Pick<TransactionHost, 'get'> & Pick<StoreTransactions, 'tryGetSync' | 'scan' | 'pause'>

/**
 * Answers the gets of a transaction without a request where it can. It reads the data of this
 * thread directly, and any other through a {@link GetReadAhead}. The results are those of requests,
 * and the read set is kept above this class, so it has no effect on conflicts.
 */
export class TransactionReader {
  readonly #host: Host
  #gets = 0
  #readAhead: GetReadAhead | undefined

  constructor(host: Host) {
    this.#host = host
  }

  get(key: Key, at: Version, call?: Call): ReadResult<VersionedValue> {
    const host = this.#host
    this.#gets++
    const found = this.#tryGet(key, at)
    if (found === 'deferred') return host.get(key, at, call)
    const pause = this.#gets > PLAIN_GETS ? host.pause() : undefined
    return pause === undefined ? found : pause.then(() => found)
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
    if (this.#gets <= PLAIN_GETS) return 'deferred'
    if (this.#readAhead?.at !== at) {
      this.#readAhead?.endRun()
      this.#readAhead = new GetReadAhead(this.#host, at)
    }
    return this.#readAhead.tryGet(key)
  }
}
