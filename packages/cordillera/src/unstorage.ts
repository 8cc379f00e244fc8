import type { Driver, TransactionOptions } from 'unstorage'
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
  return {
    name: 'cordillera',
    options,
    flags: { ttl: true },
    hasItem: (key) => level.has(key),
    getItem: async (key) => (await level.get(key)) ?? null,
    getItemRaw: async (key) => (await level.get(key, { valueEncoding: 'buffer' })) ?? null,
    setItem: (key, value, call) => level.put(key, value, expiry(call)),
    setItemRaw: (key, value, call) => level.put(key, Buffer.from(value), { valueEncoding: 'buffer', ...expiry(call) }),
    setItems: (items, call) =>
      level.batch(
        items.map(({ key, value, options }) => ({ type: 'put', key, value, ...expiry({ ...call, ...options }) })),
      ),
    removeItem: (key) => level.del(key),
    getKeys: (prefix) => level.keys({ prefix }).all(),
    clear: (prefix) => level.clear({ prefix }),
    async watch(onChange) {
      const watch = level.watch({ values: false })
      const follow = async (): Promise<void> => {
        for await (const { events } of watch) {
          for (const { type, key } of events) onChange(type === 'put' ? 'update' : 'remove', key)
        }
      }
      await watch.started
      // unstorage has no way to report this error.
      follow().catch((error) => process.emitWarning(`A Cordillera watch for unstorage has stopped: ${error.message}`))
      return () => watch.close()
    },
  }
}
