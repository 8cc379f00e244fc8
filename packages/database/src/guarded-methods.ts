import { AbstractChainedBatch } from 'abstract-level'
import { untilAborted } from './abort.js'
import { type CallKind, checkOptions } from './call-options.js'
import { encodePrefix, type KeyEncoder } from './formats.js'
import { badRequest } from './level-error.js'
import { isTraced, trace } from './tracing.js'
import type { TransactionScope } from './transaction-scope.js'

/** The transaction that a database or sublevel belongs to, if any. */
export const SCOPE = Symbol('scope')
/** Checks the option `sublevel`. In a transaction, it returns the transaction's view of it. */
export const RESOLVE = Symbol('resolve')

/** The members of a database or a sublevel that the guards use. */
interface Level {
  readonly [SCOPE]: TransactionScope | undefined
  [RESOLVE](sublevel: unknown): Level
  readonly parent: Level | null
  readonly status: string
  readonly hooks: { readonly prewrite: { readonly noop: boolean } }
  readonly prefix?: string
  /** Only on a database. */
  readonly keyspace?: string
  keyEncoding(encoding: unknown): KeyEncoder<unknown>
  _batch(operations: object[], options: object): Promise<void>
}

interface Options {
  readonly type?: string
  readonly sublevel?: unknown
  readonly signal?: AbortSignal | null | undefined
  readonly prefix?: unknown
  readonly encodedPrefix?: string
  readonly keyEncoding?: unknown
}

type Method = (this: Level, first?: unknown, second?: unknown, third?: unknown) => unknown
type Methods = Record<string, Method>

/** The position of each method's options, their kind, and what the method does. */
const METHODS: Record<string, [position: number, kind: CallKind, effect: 'sync' | 'read' | 'write']> = {
  get: [1, 'get', 'read'],
  getEntry: [1, 'get', 'read'],
  getMany: [1, 'get', 'read'],
  has: [1, 'get', 'read'],
  hasMany: [1, 'get', 'read'],
  getSync: [1, 'getSync', 'sync'],
  put: [2, 'put', 'write'],
  del: [1, 'del', 'write'],
  add: [2, 'add', 'write'],
  touch: [2, 'touch', 'write'],
  clear: [0, 'clear', 'write'],
  iterator: [0, 'iterator', 'sync'],
  keys: [0, 'iterator', 'sync'],
  values: [0, 'iterator', 'sync'],
  snapshot: [0, 'none', 'sync'],
}

const always = (): boolean => true

/**
 * Gives the methods of `abstract-level` the same rules on databases, sublevels and transactions.
 * The guards check the options, apply `sublevel`, `prefix` and `signal`, and report each call to
 * its transaction. They wrap the public methods, because the private ones may run much later.
 */
export function guardMethods(prototype: object): void {
  const methods = prototype as Methods
  const define = (name: string, value: Method): unknown =>
    Object.defineProperty(prototype, name, { value, writable: true, configurable: true })
  for (const name of Object.keys(METHODS)) define(name, guard(name, methods[name]!))
  define('batch', guardBatch(methods.batch!))
  define('_chainedBatch', function () {
    return new ChainedBatch(this)
  })
}

function guard(name: string, method: Method): Method {
  const [position, kind, effect] = METHODS[name]!
  const label = `${name}()`
  // A sublevel has none of these methods to delegate to: it calls those of the database.
  const delegates = name !== 'getEntry' && name !== 'add' && name !== 'touch'
  const hasOneKey = position > 0 && !name.endsWith('Many')

  function callWith(level: Level, args: [unknown, unknown, unknown], options: Options): unknown {
    const { sublevel, signal, ...rest } = options
    // With a hook of its own, `abstract-level` makes a put or del a batch, and its suite checks that.
    const isBatch = position > 0 && effect === 'write' && !level.hooks.prewrite.noop && level[SCOPE] === undefined
    if (sublevel && delegates && !isBatch) {
      const target = level[RESOLVE](sublevel)
      args[position] = signal ? { ...rest, signal } : rest
      return (target as unknown as Methods)[name]!.apply(target, args)
    }
    args[position] = position === 0 ? withEncodedPrefix(level, options) : delegates && !sublevel ? rest : options
    if (effect === 'sync') return method.apply(level, args)
    const start = () => method.apply(level, args) as Promise<unknown>
    const call = () => untilAborted(signal, start, effect === 'write' ? always : undefined)
    // `getEntry` calls `get`.
    return name === 'getEntry' ? call() : traced(level, name, hasOneKey ? args[0] : undefined, call)
  }

  return function (first, second, third) {
    const options = (position === 0 ? first : position === 1 ? second : third) as Options | null | undefined
    let result: unknown
    try {
      checkOptions(label, kind, options)
      const isPlain = !options || (!options.sublevel && !options.signal && options.prefix === undefined)
      if (isPlain && !isTraced()) result = method.call(this, first, second, third)
      else result = callWith(this, [first, second, third], options ?? {})
    } catch (error) {
      if (effect === 'sync') throw error
      result = Promise.reject(error)
    }
    if (kind === 'iterator') return Object.assign(result as object, ITERATOR_GUARDS)
    return effect === 'sync' ? result : tracked(this, result as Promise<unknown>)
  }
}

/** These go on each iterator, because `abstract-level` does not export most iterator classes. */
const ITERATOR_GUARDS = {
  seek(this: object, target: unknown, options?: unknown): void {
    checkOptions('seek()', 'seek', options)
    Object.getPrototypeOf(this).seek.call(this, target, options)
  },
  async nextv(this: object, size: number, options?: unknown): Promise<unknown> {
    checkOptions('nextv()', 'none', options)
    return Object.getPrototypeOf(this).nextv.call(this, size, options)
  },
  async all(this: { close(): Promise<void> }, options?: unknown): Promise<unknown> {
    try {
      checkOptions('all()', 'none', options)
    } catch (error) {
      // Callers rely on `all` to close the iterator, also when it fails.
      await this.close()
      throw error
    }
    return Object.getPrototypeOf(this).all.call(this, options)
  },
}

/** The outermost call encodes the prefix, because only it knows the application's key encoding. */
function withEncodedPrefix(level: Level, options: Options): Options {
  if (options.prefix === undefined || options.encodedPrefix !== undefined) return options
  const encoding = level.keyEncoding(options.keyEncoding)
  return { ...options, encodedPrefix: encodePrefix(level.prefix ?? '', encoding, options.prefix) }
}

function guardBatch(batch: Method): Method {
  return function (...args) {
    if (args.length === 0) return batch.call(this)
    try {
      const options = args[1] as Options | null | undefined
      checkOptions('batch()', 'put', options)
      const operations = Array.isArray(args[0]) ? checkOperations(this, args[0], options) : args[0]
      if (!options?.signal && !options?.sublevel && !isTraced())
        return tracked(this, batch.call(this, operations, options) as Promise<void>)
      const { signal, ...rest } = resolved(this, options ?? {})
      const start = () => batch.call(this, operations, rest) as Promise<void>
      return tracked(
        this,
        traced(this, 'batch', undefined, () => untilAborted(signal, start, always)),
      )
    } catch (error) {
      return tracked(this, Promise.reject(error))
    }
  }
}

function checkOperations(level: Level, operations: Options[], options: Options | null | undefined): Options[] {
  let checked = operations
  for (let i = 0; i < operations.length; i++) {
    const operation = operations[i]!
    // `abstract-level` reports these.
    if (typeof operation !== 'object' || operation === null) continue
    if (operation.type === 'put') checkOptions('a put operation', 'putOperation', operation, options)
    else if (operation.type === 'check') checkOptions('a check operation', 'checkOperation', operation, options)
    else checkOptions('this batch operation', 'delOperation', operation, options)
    const own = resolved(level, operation)
    if (own === operation) continue
    if (checked === operations) checked = [...operations]
    checked[i] = own
  }
  return checked
}

function resolved(level: Level, options: Options): Options {
  if (!options.sublevel) return options
  const sublevel = level[RESOLVE](options.sublevel)
  return sublevel === options.sublevel ? options : { ...options, sublevel }
}

/** Sublevels pass their calls on to the database, so only the database reports them. */
function traced<Result>(level: Level, operation: string, key: unknown, run: () => Promise<Result>): Promise<Result> {
  const { keyspace } = level
  // `abstract-level` repeats its own calls once the database is open.
  const isRepeated = level.status === 'opening' && operation !== 'add' && operation !== 'touch'
  return keyspace !== undefined && !isRepeated && isTraced() ? trace({ operation, keyspace, key }, run) : run()
}

function tracked<Result>(level: Level, call: Promise<Result>): Promise<Result> {
  return level[SCOPE]?.track(call) ?? call
}

/** The published types of `abstract-level` omit the options of the constructor. */
const BaseBatch = AbstractChainedBatch as unknown as new (
  level: Level,
  options: { add: true },
) => {
  readonly length: number
  put(key: unknown, value: unknown, options?: Options): unknown
  del(key: unknown, options?: Options): unknown
  write(options?: Options): Promise<void>
  close(): Promise<void>
}

class ChainedBatch extends BaseBatch {
  readonly #level: Level
  #operations: object[] = []

  constructor(level: Level) {
    super(level, { add: true })
    this.#level = level
    level[SCOPE]?.batches.add(this)
  }

  override put(key: unknown, value: unknown, options?: Options): unknown {
    checkOptions('put() of a chained batch', 'putOperation', options)
    requireType('put', options)
    return super.put(key, value, options && resolved(this.#level, options))
  }

  override del(key: unknown, options?: Options): unknown {
    // The suite of `abstract-level` passes a value here.
    if (typeof options !== 'string') checkOptions('del() of a chained batch', 'delOperation', options)
    requireType('del', options)
    const own = options && resolved(this.#level, options)
    // `abstract-level` would put this sublevel's prefix before that of the other one.
    if (own?.sublevel && !isWithin(own.sublevel as Level, this.#level))
      throw badRequest('del() of a chained batch cannot reach outside its sublevel; use a batch of the database')
    return super.del(key, own)
  }

  override write(options?: Options): Promise<void> {
    const write = async (): Promise<void> => {
      checkOptions('write() of a chained batch', 'write', options)
      const { signal, ...rest } = options ?? {}
      return untilAborted(signal, () => super.write(rest), always)
    }
    return tracked(this.#level, write())
  }

  _add(operation: object): void {
    this.#operations.push(operation)
  }

  _clear(): void {
    this.#operations = []
  }

  async _write(options: object): Promise<void> {
    return traced(this.#level, 'batch', undefined, () => this.#level._batch(this.#operations, options))
  }

  async _close(): Promise<void> {
    this.#level[SCOPE]?.batches.delete(this)
  }
}

/** `abstract-level` would overwrite the type, which turns a check into a write. */
function requireType(type: 'put' | 'del', options: Options | undefined): void {
  if ((options?.type ?? type) === type) return
  throw badRequest(`${type}() of a chained batch cannot have the type "${options!.type}"; use batch([…]) instead`)
}

function isWithin(level: Level | null, ancestor: Level): boolean {
  return level !== null && (level === ancestor || isWithin(level.parent, ancestor))
}
