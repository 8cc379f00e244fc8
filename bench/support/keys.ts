import { createHash, randomBytes } from 'node:crypto'
import { keyAtFraction } from '@cordillera/ranges'
import type { Request } from 'autocannon'

/** Keys are deterministic, so that reads find the keys of earlier writes. */
export const KEY_KINDS = {
  hex: (i: number) => createHash('sha256').update(`${i}`).digest('hex').slice(0, 32),
  /** Spread evenly over any number of initial ranges. */
  even: (i: number): string => {
    const hash = KEY_KINDS.hex(i)
    return keyAtFraction(Number.parseInt(hash.slice(0, 4), 16) / 0x10000) + hash.slice(4)
  },
  /** All in one of the initial ranges. */
  user: (i: number) => `user${`${i}`.padStart(12, '0')}`,
}

export const VALUE_BYTES = 256

/** The values do not compress. */
export function randomValues() {
  return Array.from({ length: 1_024 }, () => randomBytes(VALUE_BYTES))
}

/** A random whole number from 0. */
export const below = (count: number) => Math.floor(Math.random() * count)

export function anyOf<Item>(items: readonly Item[]) {
  return items[below(items.length)]!
}

export type Method = 'PUT' | 'GET'
export type Api = 'cordillera' | 'etcd'

export interface RequestPlan<Value> {
  method: Method
  keys: readonly string[]
  values: readonly Value[]
  connections: number
  api?: Api | undefined
}

/**
 * Builds one request per key, and divides them among the connections. This happens up front so that
 * it does not affect the measurement.
 */
export function dealRequests({ method, keys, values, connections, api = 'cordillera' }: RequestPlan<Buffer>) {
  if (keys.length < connections) throw new Error('Use at least as many --keys as connections.')
  const requests = keys.map((key, i) => APIS[api](method, key, values[i % values.length]!))
  return Array.from({ length: connections }, (_, n) => requests.filter((_, i) => i % connections === n))
}

/** Request builders for Cordillera and for the JSON gateway of etcd. */
const APIS: Record<Api, (method: Method, key: string, value: Buffer) => Request> = {
  cordillera: (method, key, value) => {
    const path = `/v1/kv/${key}`
    return method === 'PUT' ? { method, path, body: value } : { method, path }
  },
  etcd: (method, key, value) => {
    const base64 = Buffer.from(key).toString('base64')
    const body = method === 'PUT' ? { key: base64, value: value.toString('base64') } : { key: base64 }
    return { method: 'POST', path: `/v3/kv/${method === 'PUT' ? 'put' : 'range'}`, body: JSON.stringify(body) }
  },
}
