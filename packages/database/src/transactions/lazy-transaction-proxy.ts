import { isPromise, type Key } from '@cordillera/base'
import type { VersionedValue } from '@cordillera/ranges'
import type { BufferedChange, TransactionView } from '@cordillera/router'
import { AbstractSublevel } from 'abstract-level'
import { type Emitter, openAtOnce, type TransactionScope } from '../calls/transaction-scope.js'
import { checkCounterEncoding } from '../encodings/counter-encoding.js'
import { decodeError } from '../encodings/decode-errors.js'
import { decodeValue, type Encodings, keyOf, storedValueOf } from '../encodings/formats.js'
import { isObserved, type Level, RESOLVE, SCOPE } from '../level/guarded-level.js'
import { checkAddition } from '../options/write-options.js'
import type { DatabaseStore } from '../store/database-store.js'
import { namingEntry, rethrowNamingEntry } from '../store/entry-errors.js'
import { isTraced } from '../tracing.js'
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
 *
 * The same goes for the transaction's views of the database's sublevels, which are proxies too.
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
  /** The database, or the sublevel of it, that this proxy stands for. */
  readonly #level: Level
  /** The proxy of the database. */
  readonly #root: LazyTransactionProxy<Tx>
  readonly tx: Tx
  #sublevels: Map<Level, Tx> | undefined
  #built: Tx | undefined

  /** `within` is only for the proxy of a sublevel. */
  constructor(
    deps: TransactionProxyDeps<Tx>,
    buffer: TransactionView,
    scope: TransactionScope,
    within?: { readonly root: LazyTransactionProxy<Tx>; readonly sublevel: Level },
  ) {
    this.#deps = deps
    this.#buffer = buffer
    this.#scope = scope
    this.#level = within?.sublevel ?? (deps.db as unknown as Level)
    this.#root = within?.root ?? this
    this.tx = new Proxy(this, LazyTransactionProxy.#traps) as unknown as Tx
    if (within === undefined) scope.tx = this.tx
  }

  get isOpen(): boolean {
    return this.#built === undefined ? !this.#scope.hasEnded : this.#built.status === 'open'
  }

  close(): Promise<void> | undefined {
    this.#scope.hasEnded = true
    return this.#built?.close()
  }

  get(key: unknown, options?: object): Promise<unknown> {
    const level = this.#tryPlainLevel(options)
    if (level === undefined || isAbsent(key)) return this.#forward('get', key, options)
    const value = this.#read(level, key)
    return isPromise(value) ? this.#scope.track(Promise.resolve(value)) : Promise.resolve(value)
  }

  getMany(keys: unknown[], options?: object): Promise<unknown> {
    const level = this.#tryPlainLevel(options)
    // Unlike `some`, `findIndex` visits the holes of an array.
    const isValid = Array.isArray(keys) && keys.findIndex(isAbsent) < 0
    if (level === undefined || !isValid) return this.#forward('getMany', keys, options)
    const values = keys.map((key) => this.#read(level, key))
    return values.some(isPromise) ? this.#scope.track(Promise.all(values)) : Promise.resolve(values)
  }

  put(key: unknown, value: unknown, options?: object): Promise<void> {
    const level = this.#tryPlainLevel(options)
    if (level === undefined || isAbsent(key) || isAbsent(value)) return this.#forward('put', key, value, options)
    return this.#write(level, key, () => storedValueOf(level.valueEncoding().encode(value)))
  }

  del(key: unknown, options?: object): Promise<void> {
    const level = this.#tryPlainLevel(options)
    if (level === undefined || isAbsent(key)) return this.#forward('del', key, options)
    return this.#write(level, key, () => undefined)
  }

  add(key: unknown, by: unknown = 1, options?: object): Promise<void> {
    const level = this.#tryPlainLevel(options)
    if (level === undefined || isAbsent(key)) return this.#forward('add', key, by, options)
    return this.#write(level, key, () => {
      checkCounterEncoding(level.valueEncoding())
      return checkAddition({ by })
    })
  }

  sublevel(given: unknown, options?: object): unknown {
    const root = this.#root
    const sublevel = options === undefined ? this.#trySublevel(given) : undefined
    let view = sublevel && root.#sublevels?.get(sublevel)
    if (view !== undefined) return view
    if (sublevel === undefined || !this.#isLazy)
      return this.#scope.trackCall(() => this.#forward('sublevel', given, options))
    view = new LazyTransactionProxy(this.#deps, this.#buffer, this.#scope, { root, sublevel }).tx
    root.#sublevels ??= new Map()
    root.#sublevels.set(sublevel, view)
    this.#scope.proxied ??= new Map()
    this.#scope.proxied.set(view, sublevel)
    return view
  }

  #member(name: string | symbol): unknown {
    // A sublevel keeps its proxy, even once the database has been built.
    if (name === 'sublevel' && (this.#isLazy || this.#root.#sublevels !== undefined)) return this.sublevel.bind(this)
    if (this.#root.#built === undefined) {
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

  get #isLazy(): boolean {
    return this.#root.#built === undefined && !this.#scope.hasEnded
  }

  /** Returns the database or sublevel that a call is for, unless the call needs the built database. */
  #tryPlainLevel(options: { readonly sublevel?: unknown } | undefined): Level | undefined {
    if (!this.#isLazy || isTraced()) return undefined
    let level: Level | undefined = this.#level
    if (options !== undefined)
      level = this.#root === this && hasOnlySublevel(options) ? this.#trySublevel(options.sublevel) : undefined
    return isObserved(level) ? undefined : level
  }

  /** Returns the sublevel of the database that `given` is or stands for. */
  #trySublevel(given: unknown): Level | undefined {
    const sublevel = this.#scope.proxied?.get(given) ?? given
    const isOurs = sublevel instanceof AbstractSublevel && SCOPE in sublevel && sublevel.db === this.#deps.db
    return isOurs ? (sublevel as unknown as Level) : undefined
  }

  /** Returns the value, or a promise if the read waits or fails. */
  #read(level: Level, key: unknown): unknown {
    try {
      const found = this.#buffer.read(this.#keyOf(level, key))
      if (!isPromise(found)) return decode(level, key, found)
      return found.then((later) => decode(level, key, later), rethrowNamingEntry)
    } catch (error) {
      return Promise.reject(error)
    }
  }

  /** `changeOf` returns the new value, the amount to add, or undefined to delete the key. */
  #write(level: Level, key: unknown, changeOf: () => BufferedChange): Promise<void> {
    try {
      const change = changeOf()
      this.#buffer.write(this.#keyOf(level, key), change)
      return Promise.resolve()
    } catch (error) {
      return this.#scope.track(Promise.reject(namingEntry(error)))
    }
  }

  #keyOf(level: Level, key: unknown): Key {
    const encoding = level.keyEncoding()
    return keyOf(this.#deps.prefix, level.prefixKey(encoding.encode(key), encoding.format, false))
  }

  #build(): Tx {
    this.#built ??= this.#root === this ? this.#buildDatabase() : this.#buildSublevel()
    return this.#built
  }

  #buildSublevel(): Tx {
    const built = (this.#root.#build() as unknown as Level)[RESOLVE](this.#level) as unknown as Tx
    if (this.#scope.hasEnded) void built.close()
    return built
  }

  #buildDatabase(): Tx {
    const { db, createView } = this.#deps
    const built = createView(new TransactionStore(this.#buffer, this.#scope.clock), this.#scope)
    if (this.#scope.hasEnded) void built.close()
    else openAtOnce(built)
    // `postopen` is not shared, because it must not run for every transaction.
    built.hooks.prewrite = db.hooks.prewrite
    built.hooks.newsub = db.hooks.newsub
    this.#scope.relayEvents(built, db)
    return built
  }
}

function decode(level: Level, key: unknown, found: VersionedValue | undefined): unknown {
  if (found === undefined) return undefined
  const encoding = level.valueEncoding()
  try {
    return decodeValue(found.value, encoding)
  } catch (cause) {
    throw decodeError(key, cause)
  }
}

/** An instance of a class may inherit further options. */
function hasOnlySublevel(options: object | null): boolean {
  return (
    options !== null && Object.getPrototypeOf(options) === Object.prototype && Reflect.ownKeys(options).length === 1
  )
}

function isAbsent(argument: unknown): boolean {
  return argument === undefined || argument === null
}
