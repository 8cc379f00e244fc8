import { types } from 'node:util'
import { badRequest } from '@cordillera/base'
import { finishBeforeClose, type Sublevel } from '@cordillera/database'
import type { Driver, TransactionOptions, WatchCallback } from 'unstorage'
import { type AdapterOptions, type AnyLevel, adapterLevel, ttlOf } from './adapters/adapter-level.js'

export interface DriverOptions extends AdapterOptions {
  /** Seconds until an item expires, unless its call has a `ttl`. By default never. */
  readonly ttl?: number | undefined
}

/**
 * A driver for unstorage, in the sublevel `unstorage`. Its `watch` reports the changes of all
 * processes, and items that expire. The database stays open when the storage is disposed.
 */
export function cordilleraDriver(db: AnyLevel, options: DriverOptions = {}): Driver<DriverOptions> {
  const level = adapterLevel(db, 'unstorage', options, ['ttl'])
  const byDefault = ttlOf(options.ttl, 1_000)
  const expiry = ({ ttl }: TransactionOptions = {}) =>
    ttl === undefined || ttl === null ? byDefault : ttlOf(ttl, 1_000)
  // Even a single call has to wait while the driver's sublevel opens.
  const write = (call: () => Promise<void>) => finishBeforeClose(db, call)
  const watches = new Set<() => Promise<void>>()
  return {
    name: 'cordillera',
    options,
    flags: { ttl: true },
    hasItem: (key) => level().has(key),
    getItem: async (key) => (await level().get(key)) ?? null,
    getItemRaw: async (key) => (await level().get(key, { valueEncoding: 'buffer' })) ?? null,
    setItem: (key, value, call) => write(() => level().put(key, value, expiry(call))),
    setItemRaw: (key, value, call) =>
      write(() => level().put(key, bytesOf(value), { valueEncoding: 'buffer', ...expiry(call) })),
    setItems: (items, call) =>
      write(() =>
        level().batch(
          items.map(({ key, value, options }) => ({ type: 'put', key, value, ...expiry({ ...call, ...options }) })),
        ),
      ),
    removeItem: (key) => write(() => level().del(key)),
    // unstorage passes no prefix when it means a whole mount.
    getKeys: (prefix = '') => level().keys({ prefix }).all(),
    clear: (prefix = '') => write(() => level().clear({ prefix })),
    async watch(onChange) {
      const { started, close } = watchWhileOpen(db, level, onChange)
      const unwatch = (): Promise<void> => {
        watches.delete(unwatch)
        return close()
      }
      watches.add(unwatch)
      await started.catch(async (error) => {
        await unwatch()
        throw error
      })
      return unwatch
    },
    // unstorage does not end its watches when it is disposed.
    async dispose() {
      await Promise.all([...watches].map((unwatch) => unwatch()))
    },
  }
}

/** `Buffer.from` alone would cut each element of a typed array or an array to one byte. */
function bytesOf(value: unknown): Buffer {
  if (typeof value === 'string') return Buffer.from(value)
  if (ArrayBuffer.isView(value)) return Buffer.from(value.buffer, value.byteOffset, value.byteLength)
  if (types.isAnyArrayBuffer(value)) return Buffer.from(value)
  throw badRequest('setItemRaw takes a string, an ArrayBuffer or a view of one; use setItem for other values')
}

/** A watch ends with its database, so each `open()` starts a new one. */
function watchWhileOpen(db: AnyLevel, level: () => Sublevel, onChange: WatchCallback) {
  let watch = level().watch({ values: false })
  const follow = async (): Promise<void> => {
    for await (const { events } of watch) {
      for (const { type, key } of events) {
        try {
          onChange(type === 'put' ? 'update' : 'remove', key)
        } catch (error) {
          // As in a mirror, a listener's error is an uncaught exception, and the watch goes on.
          process.nextTick(() => {
            throw error
          })
        }
      }
    }
  }
  const restart = async (): Promise<void> => {
    watch = level().watch({ values: false })
    await follow()
  }
  // unstorage has no way to report an error. `open()` reports its own failure.
  const warn = ({ code, message }: Error & { code?: string }): void => {
    if (code !== 'LEVEL_DATABASE_NOT_OPEN')
      process.emitWarning(`A Cordillera watch for unstorage has stopped: ${message}`)
  }
  const onOpening = (): void => void restart().catch(warn)
  const started = watch.started.then(() => {
    db.on('opening', onOpening)
    follow().catch(warn)
  })
  const close = (): Promise<void> => {
    db.off('opening', onOpening)
    return watch.close()
  }
  return { started, close }
}
