import { hasCode, type Key, keyToText } from '@cordillera/base'
import { splitKeyspace } from '@cordillera/ranges'
import type { RouterBackedStore } from '../library/router-backed-store.js'

/** Enough to recognize a batch in one line of the report. */
const KEYS_SHOWN_MAX = 3
/** Ordinary keys fit whole, and one of 4 KiB does not flood the report. */
const KEY_LENGTH_MAX = 60

/** Makes the store describe each write that ends with `OUTCOME_UNKNOWN` to `onUnknown`. */
export function observeWrites(store: RouterBackedStore, onUnknown: (call: string) => void): void {
  const check = (call: string, writes: readonly { readonly key: Key }[], error: unknown): void => {
    if (!hasCode(error, 'OUTCOME_UNKNOWN')) return
    const shown = writes.slice(0, KEYS_SHOWN_MAX).map(({ key }) => showKey(key))
    const hidden = writes.length - shown.length
    onUnknown(`${call} ${shown.join(', ')}${hidden > 0 ? ` and ${hidden} more` : ''}`)
  }
  const checked = <T>(call: string, writes: readonly { readonly key: Key }[], result: Promise<T>): Promise<T> => {
    result.catch((error) => check(call, writes, error))
    return result
  }
  type Done = Parameters<RouterBackedStore['delete']>[1]
  const checking =
    (call: string, key: Key, done: Done): Done =>
    (error, version) => {
      check(call, [{ key }], error)
      done(error, version)
    }
  const { put, delete: del, write, modify, transactions } = store
  store.put = (key, value, done, ...rest) => put.call(store, key, value, checking('put', key, done), ...rest)
  store.delete = (key, done, ...rest) => del.call(store, key, checking('del', key, done), ...rest)
  store.write = (writes, ...rest) => checked('batch', writes, write.call(store, writes, ...rest))
  store.modify = (key, step, ...rest) => checked(step.step, [{ key }], modify.call(store, key, step, ...rest))
  const { commit } = transactions
  transactions.commit = (change, call) => checked('transaction', change.mutations, commit(change, call))
}

function showKey(stored: Key): string {
  const key = splitKeyspace(stored)?.key ?? stored
  const text = keyToText(key) ?? key
  return JSON.stringify(text.length > KEY_LENGTH_MAX ? `${text.slice(0, KEY_LENGTH_MAX)}…` : text)
}
