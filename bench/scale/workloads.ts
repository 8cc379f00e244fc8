import { connect } from 'cordillera'
import { anyOf, KEY_KINDS, VALUE_BYTES } from '../support/keys.js'

const VALUES = Array.from({ length: 256 }, (_, i) => Buffer.alloc(VALUE_BYTES, `${i} `))

/** Each makes call number `n` on a store from {@link openStore}, or on {@link HTTP_REQUESTS}. */
export const WORKLOADS = {
  read: (store, keys, n) => (n % 20 === 0 ? WORKLOADS.put(store, keys) : store.get(anyOf(keys))),
  put: (store, keys) => store.put(anyOf(keys), anyOf(VALUES)),
  transaction: (store, keys) => {
    const [a, b] = [anyOf(keys), anyOf(keys)]
    return a === b ? WORKLOADS.transaction(store, keys) : store.swap(a, b)
  },
}

/** More transactions would mostly measure their conflicts. */
export function concurrencyOf(workload, calls) {
  return workload === 'transaction' ? Math.ceil(calls / 4) : calls
}

export function openStore(addresses) {
  const db = connect(addresses, { valueEncoding: 'buffer' })
  return {
    get: (key) => db.get(key),
    put: (key, value) => db.put(key, value),
    swap: (a, b) =>
      db.transaction(async (tx) => {
        const [first, second] = await tx.getMany([a, b])
        await Promise.all([tx.put(a, second), tx.put(b, first)])
      }),
    close: () => db.close(),
  }
}

/** The same calls as requests for autocannon. It cannot use an answer, so `swap` only writes. */
export const HTTP_REQUESTS = {
  get: (key) => ({ method: 'GET', path: `/v1/kv/${key}` }),
  put: (key, body) => ({ method: 'PUT', path: `/v1/kv/${key}`, body }),
  swap: (...both) => ({
    method: 'POST',
    path: '/v1/batch',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ ops: both.map((key) => ({ op: 'put', key, value: `${anyOf(VALUES)}` })) }),
  }),
}

/** Writes `count` hexadecimal keys after `prefix`, and returns them. */
export async function fill(store, prefix, count) {
  if (count < 2) throw new Error('Use at least two --keys.')
  const keys = Array.from({ length: count }, (_, i) => prefix + KEY_KINDS.hex(i).slice(0, 16))
  for (let at = 0; at < count; at += 1_000) {
    await Promise.all(keys.slice(at, at + 1_000).map((key) => store.put(key, anyOf(VALUES))))
  }
  return keys
}
