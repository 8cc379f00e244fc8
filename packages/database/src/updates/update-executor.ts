import { AsyncResource } from 'node:async_hooks'
import { badRequest, type Cancellation, Deferred } from '@cordillera/base'
import { noteWrite } from '../calls/self-conflict-detector.js'
import { boundOf, formatKey } from '../encodings/formats.js'
import { copyIfDeferred } from '../encodings/own-bytes.js'
import { type DatabaseHost, levelOf, storedKeyOf } from '../level/database-host.js'
import { reported, SCOPE, startWrite } from '../level/guarded-level.js'
import { notOpen } from '../level/not-open.js'
import { fencingOf } from '../locks/fencing.js'
import { captureOptions, OPTIONS } from '../options/call-options.js'
import { parseWriteOptions } from '../options/write-options.js'
import { type DatabaseStore, getAt } from '../store/database-store.js'
import type { TransactionProxyDeps } from '../transactions/lazy-transaction-proxy.js'
import { afterOpening, withCancellation } from '../waiting.js'
import { KeyUpdateQueues } from './key-update-queues.js'
import type { HookedView } from './read-modify-write-round.js'
import { lifetimeOf, runChange, type UpdateCall, type UpdateOptions, type UpdateResult } from './update-call.js'

type Options = UpdateOptions<unknown, unknown>

/** Implements `Cordillera.update` for one database or transaction. */
export class UpdateExecutor {
  readonly #host: DatabaseHost
  readonly #queues: KeyUpdateQueues

  constructor(host: DatabaseHost, views: TransactionProxyDeps<HookedView>) {
    this.#host = host
    this.#queues = new KeyUpdateQueues(host.calls, views)
  }

  update(key: unknown, change: UpdateCall['change'], given: Options | null | undefined): Promise<unknown> {
    const { db } = this.#host
    return reported(db, async () => {
      if (typeof change !== 'function') throw badRequest('the second argument of update() must be a function')
      const options = captureOptions('update()', OPTIONS.update, given) ?? {}
      this.#check(options)
      const level = levelOf(db, options.sublevel)
      key = copyIfDeferred(level, key)
      const start = (cancellation?: Cancellation) => {
        const context = new AsyncResource('CordilleraUpdate')
        // A new sublevel defers its other calls, and this one must not overtake them.
        return afterOpening(level, async () => this.#start(key, options, { level, change, cancellation, context }))
      }
      const { value, version } = await startWrite(db, 'update', key, options.signal, start)
      if (version !== undefined) options.onVersion?.(version)
      return value
    })
  }

  #check({ ttl, expiresAt, onVersion, while: lock }: Options): void {
    parseWriteOptions({ ttl, expiresAt })
    if (onVersion !== undefined && typeof onVersion !== 'function') throw badRequest('onVersion must be a function')
    if (this.#host.db[SCOPE] !== undefined && (onVersion !== undefined || lock !== undefined))
      throw badRequest('inside a transaction, pass onVersion and while to transaction() instead')
  }

  #start(
    given: unknown,
    options: Options,
    { level, change, cancellation, context }: Pick<UpdateCall, 'level' | 'change' | 'cancellation' | 'context'>,
  ): Promise<UpdateResult> {
    const { db, span, opened, syncIf } = this.#host
    const prefix = span.start
    const store = opened()
    if (level.status !== 'open') throw notOpen(level)
    const { signal: _signal, sublevel: _sublevel, onVersion, while: lock, sync, ...putOptions } = options
    const storedKey = storedKeyOf(db, prefix, given, options)
    const valueEncoding = level.valueEncoding(options.valueEncoding)
    const key = (): unknown => {
      if (typeof given !== 'object' || storedKeyOf(db, prefix, given, options) === storedKey) return given
      // The application has reused its buffer or array since the call.
      const encoding = level.keyEncoding(options.keyEncoding)
      return encoding.decode(formatKey(storedKey, boundOf(prefix, level.prefix ?? '').length, encoding.format))
    }
    const reportsVersion = onVersion !== undefined
    const call = {
      level,
      key,
      storedKey,
      change,
      valueEncoding,
      putOptions,
      while: lock,
      reportsVersion,
      cancellation,
      context,
    }
    if (db[SCOPE] !== undefined) return syncIf(sync, this.#inTransaction(store, call))
    store.assertWritable?.()
    fencingOf(options, store.source)
    noteWrite(store.source, storedKey)
    return syncIf(sync, this.#queues.add(store, call))
  }

  /** A transaction has its own snapshot and buffer, so each call is a `get` and a `put`. */
  async #inTransaction(store: DatabaseStore, call: UpdateCall): Promise<UpdateResult> {
    const { storedKey, cancellation } = call
    const { calls } = this.#host
    const ready = new Deferred<number>()
    const turn = calls.beginUpdate(storedKey, ready.resolve)
    let put: Promise<void>
    let value: unknown
    try {
      await ready.promise
      const found = await getAt(store, storedKey, 0, (entry) => entry, { cancellation })
      value = runChange(call, found)
      if (value === undefined) return { value }
      const options: object = withCancellation({ ...call.putOptions, ...lifetimeOf(call, found) }, cancellation)
      put = calls.outOfOrder(() => call.level.put(call.key(), value, options))
    } finally {
      turn.end()
    }
    await put
    return { value }
  }
}
