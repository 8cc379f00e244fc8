import { createHash, randomBytes } from 'node:crypto'
import { keyAtFraction } from '@cordillera/ranges'

/** Keys are deterministic, so that reads find the keys of earlier writes. */
export const KEY_KINDS = {
  hex: (i) => createHash('sha256').update(`${i}`).digest('hex').slice(0, 32),
  /** Spread evenly over any number of initial ranges. */
  even: (i) => {
    const hash = KEY_KINDS.hex(i)
    return keyAtFraction(Number.parseInt(hash.slice(0, 4), 16) / 0x10000) + hash.slice(4)
  },
  /** All in one of the initial ranges. */
  user: (i) => `user${`${i}`.padStart(12, '0')}`,
}

export const VALUE_BYTES = 256
const VALUES = 1024

/**
 * Builds one request per key, shuffles them, and divides them among the connections. This happens
 * up front so that it does not affect the measurement.
 */
export function dealRequests({ method, kind, keys, connections, keyspace = undefined, api = 'kv' }) {
  const values = method === 'PUT' ? Array.from({ length: VALUES }, () => randomBytes(VALUE_BYTES)) : []
  const requests = Array.from({ length: keys }, (_, i) =>
    APIS[api](method, KEY_KINDS[kind](i), values[i % VALUES], keyspace),
  )
  shuffle(requests)
  return Array.from({ length: connections }, (_, n) => requests.filter((_, i) => i % connections === n))
}

/** Request builders for Cordillera and for the JSON gateway of etcd 3.4. */
const APIS = {
  kv: (method, key, value, keyspace) => {
    const path = `/v1/kv/${key}${keyspace === undefined ? '' : `?keyspace=${keyspace}`}`
    return method === 'PUT' ? { method, path, body: value } : { method, path }
  },
  etcd: (method, key, value) => {
    const base64 = Buffer.from(key).toString('base64')
    const body = method === 'PUT' ? { key: base64, value: value.toString('base64') } : { key: base64 }
    return { method: 'POST', path: `/v3/kv/${method === 'PUT' ? 'put' : 'range'}`, body: JSON.stringify(body) }
  },
}

function shuffle(items) {
  for (let i = items.length - 1; i > 0; i--) {
    const j = Math.floor(Math.random() * (i + 1))
    const item = items[i]
    items[i] = items[j]
    items[j] = item
  }
}
