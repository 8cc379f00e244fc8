import type { Key } from '@cordillera/base'
import type { VersionedValue } from '@cordillera/ranges'
import type { TransactionView } from '@cordillera/router'
import { checkCounterEncoding } from '../level/counter-encoding.js'
import { decodeError } from '../level/decode-errors.js'
import { type Encodings, formatValue, keyOf, storedValueOf } from '../level/formats.js'
import { hasFunctions } from '../level/guarded-level.js'
import { checkIncrement } from '../options/write-options.js'
import type { DatabaseStore } from '../store/database-store.js'
import { namingEntry } from '../store/entry-errors.js'
import { isTraced } from '../tracing.js'
import { type Emitter, openAtOnce, type TransactionScope } from './transaction-scope.js'
import { TransactionStore } from './transaction-store.js'

/** The members of a database, and of its view in a transaction, that this file uses. */
export interface ProxiedDatabase extends Emitter, Encodings {
  readonly status: string
  readonly hooks: { prewrite: object; newsub: object }
  once(name: string, listener: () => void): unknown
  close(): Promise<void>
}

export interface TransactionProxyDeps<Tx> {
  readonly db: ProxiedDatabase
  /** The start of every key in the keyspace. */
  readonly prefix: Key
  /** Creates a database that can use `store` without opening it. */
  createView(store: DatabaseStore, scope: TransactionScope): Tx
}

/**
 * Provides the `tx` of one attempt. A whole database costs more to build than the calls of a small
 * transaction, so `tx` is a proxy. It serves plain calls of `get`, `getMany`, `put`, `del` and
 * `add` itself. Any other use builds the database, which then gets all calls. Both work on the same
 * buffer. A pool of databases would let a late call of one transaction end up in another.
 */
export class LazyTransactionProxy<Tx extends ProxiedDatabase> {
  static readonly #traps: ProxyHandler<LazyTransactionProxy<ProxiedDatabase>> = {
    get: (view, name) => view.#member(name),
    set: (view, name, value) => Reflect.set(view.#build(), name, value),
    has: (view, name) => name in view.#build(),
    ownKeys: (view) => Reflect.ownKeys(view.#build()),
    getPrototypeOf: (view) => Reflect.getPrototypeOf(view.#build()),
    getOwnPropertyDescriptor: (view, name) => Reflect.getOwnPropertyDescriptor(view.#build(), name),
    defineProperty: (view, name, property) => Reflect.defineProperty(view.#build(), name, property),
    deleteProperty: (view, name) => Reflect.deleteProperty(view.#build(), name),
  }

  readonly #deps: TransactionProxyDeps<Tx>
  readonly #buffer: TransactionView
  readonly #scope: TransactionScope
  #built: Tx | undefined

  constructor(deps: TransactionProxyDeps<Tx>, buffer: TransactionView, scope: TransactionScope) {
    this.#deps = deps
    this.#buffer = buffer
    this.#scope = scope
    scope.tx = new Proxy(this, LazyTransactionProxy.#traps)
  }

  get tx(): Tx {
    return this.#scope.tx as Tx
  }

  close(): Promise<void> | undefined {
    this.#scope.hasEnded = true
    return this.#built?.close()
  }

  get(key: unknown, options?: object): Promise<unknown> {
    if (!this.#isPlain(options) || isAbsent(key)) return this.#forward('get', key, options)
    return this.#scope.track(this.#read(key))
  }

  getMany(keys: unknown[], options?: object): Promise<unknown> {
    // Unlike `some`, `findIndex` visits the holes of an array.
    const isValid = Array.isArray(keys) && keys.findIndex(isAbsent) < 0
    if (!this.#isPlain(options) || !isValid) return this.#forward('getMany', keys, options)
    return this.#scope.track(Promise.all(keys.map((key) => this.#read(key))))
  }

  put(key: unknown, value: unknown, options?: object): Promise<void> {
    if (!this.#isPlain(options) || isAbsent(key) || isAbsent(value)) return this.#forward('put', key, value, options)
    return this.#write(key, () => storedValueOf(this.#deps.db.valueEncoding().encode(value)))
  }

  del(key: unknown, options?: object): Promise<void> {
    if (!this.#isPlain(options) || isAbsent(key)) return this.#forward('del', key, options)
    return this.#write(key, () => undefined)
  }

  add(key: unknown, by: unknown = 1, options?: object): Promise<void> {
    if (!this.#isPlain(options) || isAbsent(key)) return this.#forward('add', key, by, options)
    return this.#write(key, () => {
      checkCounterEncoding(this.#deps.db.valueEncoding())
      return checkIncrement(by)
    })
  }

  #member(name: string | symbol): unknown {
    if (this.#built === undefined) {
      if (name === 'get' || name === 'getMany' || name === 'put' || name === 'del' || name === 'add')
        return this[name].bind(this)
      if (name === 'status') return this.#scope.hasEnded ? 'closed' : 'open'
    }
    const built = this.#build()
    const member: unknown = Reflect.get(built, name)
    // Methods cannot reach their private fields through a proxy.
    const isMethod = typeof member === 'function' && name !== 'constructor'
    return isMethod ? member.bind(built) : member
  }

  /** Skips a wrapper that the application has put on `tx`, because that may be the caller. */
  #forward<Result>(method: string, ...args: unknown[]): Promise<Result> {
    const built = this.#build()
    return Object.getPrototypeOf(built)[method].apply(built, args)
  }

  #isPlain(options: object | undefined): boolean {
    if (options !== undefined || this.#built !== undefined || this.#scope.hasEnded) return false
    const { db } = this.#deps
    return !isTraced() && !hasFunctions(db.hooks.prewrite) && db.listenerCount('write') === 0
  }

  async #read(key: unknown): Promise<unknown> {
    const storedKey = this.#keyOf(key)
    let found: VersionedValue | undefined
    try {
      found = await this.#buffer.get(storedKey)
    } catch (error) {
      throw namingEntry(error)
    }
    return found && this.#decode(key, found)
  }

  /** `changeOf` returns the new value, the amount to add, or undefined to delete the key. */
  #write(key: unknown, changeOf: () => Uint8Array | number | undefined): Promise<void> {
    try {
      const change = changeOf()
      this.#buffer.write(this.#keyOf(key), change)
      return Promise.resolve()
    } catch (error) {
      return this.#scope.track(Promise.reject(namingEntry(error)))
    }
  }

  #keyOf(key: unknown): Key {
    return keyOf(this.#deps.prefix, this.#deps.db.keyEncoding().encode(key))
  }

  #decode(key: unknown, { value }: VersionedValue): unknown {
    const encoding = this.#deps.db.valueEncoding()
    try {
      return encoding.decode(formatValue(value, encoding.format))
    } catch (cause) {
      throw decodeError(key, cause)
    }
  }

  #build(): Tx {
    if (this.#built !== undefined) return this.#built
    const { db, createView } = this.#deps
    const built = createView(new TransactionStore(this.#buffer, this.#scope.clock), this.#scope)
    if (this.#scope.hasEnded) void built.close()
    else openAtOnce(built)
    // `postopen` is not shared, because it must not run for every transaction.
    built.hooks.prewrite = db.hooks.prewrite
    built.hooks.newsub = db.hooks.newsub
    this.#scope.relayEvents(built, db)
    this.#built = built
    return built
  }
}

function isAbsent(argument: unknown): boolean {
  return argument === undefined || argument === null
}
