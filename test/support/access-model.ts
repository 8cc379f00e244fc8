import type { Cordillera } from 'cordillera'
import * as fc from 'fast-check'

/** Random grants and operations, how to run them, and a naive model of their permissions. */

export const KEYSPACES = ['default', 'default2'] as const
export const ROLES = ['r1', 'r2'] as const

const text = (minLength: number) => fc.string({ unit: fc.constantFrom('1', '2', 'e'), minLength, maxLength: 2 })
const keyspace = fc.constantFrom(...KEYSPACES)
/** Includes the first key after every prefix, so each gap between grants contains one of these. */
const KEYS = [...'123ef'].flatMap((first) => ['', ...'123ef'].map((second) => first + second))

export const grants = fc.record({
  role: fc.constantFrom(...ROLES),
  access: fc.constantFrom('read', 'write'),
  keyspace,
  prefix: text(0),
})
export const operations = fc.record({
  kind: fc.constantFrom(
    'get',
    'put',
    'del',
    'batch',
    'check',
    'add',
    'transaction',
    'scan',
    'count',
    'size',
    'clear',
    'compact',
  ),
  keyspace,
  hashed: fc.boolean(),
  keys: fc.uniqueArray(text(1), { minLength: 2, maxLength: 2 }).map((keys) => keys.sort() as [string, string]),
})

type Drawn<Arbitrary> = Arbitrary extends fc.Arbitrary<infer Value> ? Value : never
export type Operation = Drawn<typeof operations>

export function isAllowed(held: readonly Drawn<typeof grants>[], { kind, keyspace, keys: [a, b] }: Operation): boolean {
  const covering = (key: string) => held.filter((grant) => grant.keyspace === keyspace && key.startsWith(grant.prefix))
  const reads = (key: string) => covering(key).length > 0
  const writes = (key: string) => covering(key).some(({ access }) => access === 'write')
  const span = KEYS.filter((key) => key >= a && key < b)
  return {
    get: reads(a),
    put: writes(a),
    del: writes(a),
    batch: writes(a) && writes(b),
    check: reads(a) && writes(b),
    add: writes(a) && writes(b),
    transaction: reads(a) && writes(b),
    scan: span.every(reads),
    count: span.every(reads),
    size: span.every(reads),
    clear: span.every(writes),
    compact: span.every(writes),
  }[kind]
}

export function runOnClient(db: Cordillera, { kind, keys: [a, b] }: Operation, value: string): Promise<unknown> {
  return {
    get: () => db.get(a),
    put: () => db.put(a, value),
    del: () => db.del(a),
    batch: () => db.batch([a, b].map((key) => ({ type: 'put', key, value }))),
    check: () =>
      db.batch([
        { type: 'check', key: `${a}!`, ifVersion: 0 },
        { type: 'put', key: b, value },
      ]),
    add: () =>
      db.batch([
        { type: 'put', key: a, value },
        { type: 'add', key: b, by: 1 },
      ]),
    transaction: () => db.transaction(async (tx) => tx.get(a).then(() => tx.put(b, value))),
    scan: () => db.iterator({ gte: a, lt: b }).all(),
    count: () => db.count({ gte: a, lt: b }),
    size: () => db.approximateSize(a, b),
    clear: () => db.clear({ gte: a, lt: b }),
    compact: () => db.compactRange(a, b),
  }[kind]()
}

/** Undefined if HTTP has no such operation. */
export function asHttpRequest({ kind, keyspace, hashed, keys: [a, b] }: Operation, value: string) {
  const query = `keyspace=${keyspace}&hashed=${hashed && keyspace !== 'default'}`
  const path = `/v1/kv/${a}${keyspace === 'default' ? '' : `?${query}`}`
  const ops = [a, b].map((key) => ({ op: 'put', key, value }))
  const checked = [{ op: 'check', key: `${a}!`, ifVersion: 0 }, ops[1]]
  const added = [ops[0], { op: 'add', key: b, by: 1 }]
  const requests: Partial<Record<Operation['kind'], { path: string; method?: string; body?: string }>> = {
    get: { path },
    put: { path, method: 'PUT', body: value },
    del: { path, method: 'DELETE' },
    batch: { path: `/v1/batch?${query}`, method: 'POST', body: JSON.stringify({ ops }) },
    check: { path: `/v1/batch?${query}`, method: 'POST', body: JSON.stringify({ ops: checked }) },
    add: { path: `/v1/batch?${query}`, method: 'POST', body: JSON.stringify({ ops: added }) },
    scan: { path: `/v1/kv?${query}&start=${a}&end=${b}` },
    count: { path: `/v1/count?${query}&start=${a}&end=${b}` },
  }
  return requests[kind]
}
