import { Deferred } from '@cordillera/base'
import type { AbstractOpenOptions } from 'abstract-level'
import { ownOptions } from '../options/call-options.js'
import { LEVEL_OPTIONS } from '../options/known-options.js'

interface Failure {
  readonly error: unknown
  /** The store's options, as JSON. An attempt with others might succeed. */
  readonly options: string
}

/** Carries the latest failure at the time of a call through `abstract-level`. */
const KNOWN_FAILURE = Symbol('known failure')

type MarkedOptions = AbstractOpenOptions & { [KNOWN_FAILURE]?: Failure }

/**
 * `abstract-level` runs the calls of `open()` and `close()` one after the other, and an attempt to
 * open can take 30 s to fail. So a call that has waited for such a failure repeats it at once.
 */
export class OpenAttemptTracker {
  /** Undefined unless the latest attempt has failed. */
  #failure: Failure | undefined
  #closing: Deferred | undefined

  /** Returns the options to pass on to `abstract-level`. */
  onOpen(options: AbstractOpenOptions | undefined): MarkedOptions {
    return {
      ...(options && ownOptions(options, LEVEL_OPTIONS)),
      ...(this.#failure && { [KNOWN_FAILURE]: this.#failure }),
    }
  }

  onClose(): void {
    this.#closing?.resolve()
  }

  /** `marked` are the options that `_open` has got. `closing` resolves if `close()` is called. */
  async run<Options, Store>(
    marked: MarkedOptions,
    storeOptions: Options,
    openStore: (options: Options, closing: Promise<void>) => Promise<Store>,
  ): Promise<Store> {
    const known = marked[KNOWN_FAILURE]
    // The `postopen` hooks get the same object.
    delete marked[KNOWN_FAILURE]
    const options = JSON.stringify(storeOptions)
    if (this.#failure !== known && this.#failure?.options === options) throw this.#failure.error

    this.#closing = new Deferred()
    try {
      const store = await openStore(storeOptions, this.#closing.promise)
      this.#failure = undefined
      return store
    } catch (error) {
      this.#failure = { error, options }
      throw error
    }
  }
}
