// biome-ignore-all lint/suspicious/noExplicitAny: a parent may have any key and value types.

import { AbstractSublevel } from 'abstract-level'
import type { TransactionOptions } from './calls/transaction-scope.js'
import { withIterators } from './iterators/iterator-methods.js'
import { withBatchLimits } from './level/batch-limits.js'
import { guarded, type Level } from './level/guarded-level.js'
import { withNotOpenErrors } from './level/not-open.js'
import { isSelector, OPTIONS, ownOptions } from './options/call-options.js'

type Options = { readonly sublevel?: unknown } | null | undefined

/** The database or transaction at the top of a tree of sublevels. */
export interface Root extends Level {
  getEntry(key: unknown, options?: object | null): unknown
  update(key: unknown, change: any, options?: object | null): unknown
  add(key: unknown, by: number | undefined, options?: object | null): unknown
  touch(key: unknown, ttl: number, options?: object | null): unknown
  session(options?: object | null): unknown
  observe(name: string, options?: object | null): unknown
  entries(options?: object | null): unknown
  count(options?: object | null): unknown
  watch(options?: object | null): unknown
  mirror(options?: object | null): unknown
  transaction<Result>(run: (tx: any) => Result | Promise<Result>, options?: TransactionOptions | null): Promise<Result>
}

const Guarded: new (parent: any, name: string, options: object) => { readonly db: Root } = guarded(
  withIterators(withNotOpenErrors(withBatchLimits(AbstractSublevel<any, any, any, any>))),
)

/**
 * Hands the calls that Cordillera adds to Level over to the database, with this sublevel as the
 * option `sublevel`. `Sublevel` gives them the types that they have on the database.
 */
export class ForwardingSublevel extends Guarded {
  getEntry(key: unknown, options?: Options): unknown {
    return this.db.getEntry(key, this.#within(options, OPTIONS.get))
  }

  update(key: unknown, change: unknown, options?: Options): unknown {
    return this.db.update(key, change, this.#within(options, OPTIONS.update))
  }

  add(key: unknown, by?: number, options?: Options): unknown {
    return this.db.add(key, by, this.#within(options, OPTIONS.add))
  }

  touch(key: unknown, ttl: number, options?: Options): unknown {
    return this.db.touch(key, ttl, this.#within(options, OPTIONS.touch))
  }

  session(options?: Options): unknown {
    return this.db.session(this.#within(options, OPTIONS.session))
  }

  observe(name: string, options?: Options): unknown {
    return this.db.observe(name, this.#within(options, OPTIONS.observe))
  }

  entries(options?: Options): unknown {
    return this.db.entries(this.#within(options, OPTIONS.iterator))
  }

  count(options?: Options): unknown {
    return this.db.count(this.#within(options, OPTIONS.count))
  }

  watch(options?: Options): unknown {
    return this.db.watch(this.#within(options, OPTIONS.watch))
  }

  mirror(options?: Options): unknown {
    return this.db.mirror(this.#within(options, OPTIONS.mirror))
  }

  /** Leaves options that are not an object as they are, for the database to refuse. */
  #within(options: Options, names: readonly string[]): object {
    if (options && (typeof options !== 'object' || Array.isArray(options))) return options
    const own = options && ownOptions(options, names)
    // The database must see an unset `sublevel` in order to refuse it.
    return isSelector('sublevel', names) ? { sublevel: this, ...own } : { ...own, sublevel: own?.sublevel ?? this }
  }
}
