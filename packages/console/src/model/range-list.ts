import { tryReadKey } from '@cordillera/base'
import type { Bytes } from './bytes.js'
import { RANGE_STATES, type Range } from './cluster.js'
import { syntaxOf } from './encodings.js'
import {
  contains,
  DEFAULT_KEYSPACE,
  type Keyspace,
  keyspaceSpan,
  overlaps,
  showKeyspace,
  storedKey,
  tryKeyspaceOf,
} from './spans.js'

/** Each order puts the interesting ranges first. Ranges that tie stay in key order. */
const ORDERS = {
  id: (range) => range.rangeId,
  key: () => 0,
  leader: (range) => range.leader ?? 0,
  state: (range) => -RANGE_STATES[range.state].rank,
  bytes: (range) => -(range.bytes ?? -1),
  lag: (range) => -(range.lag ?? -1),
  reads: (range) => -(range.reads ?? -1),
  writes: (range) => -(range.writes ?? -1),
  load: (range) => -range.load,
} satisfies Record<string, (range: Range) => number>
export type RangeOrder = keyof typeof ORDERS

/** The keyspaces that the bounds of the ranges name. */
export function keyspacesOf(ranges: readonly Range[]): Keyspace[] {
  const named = ranges.flatMap((range) => tryKeyspaceOf(range) ?? [])
  return [...new Map(named.map((keyspace) => [showKeyspace(keyspace), keyspace])).values()]
}

/** Returns undefined if the parameter `key` breaks the rule of the parameter `syntax`. */
export function tryFilterKey(params: URLSearchParams): Bytes | undefined {
  const text = params.get('key') ?? ''
  const bucket = params.get('keyspace')?.endsWith('(hashed)') ? (/^[\da-f]/.exec(text)?.[0] ?? '') : ''
  const key = tryReadKey(text.slice(bucket.length), syntaxOf(params))
  return key === undefined ? undefined : bucket + key
}

/** Applies the parameters of `#/ranges`: `keyspace`, `key`, `node`, `attention`, `sort`, `reverse`. */
export function selectRanges(ranges: readonly Range[], params: URLSearchParams): Range[] {
  const [name, key, node] = [params.get('keyspace'), params.get('key'), params.get('node')]
  const known = [...keyspacesOf(ranges), DEFAULT_KEYSPACE]
  // The range of a hashed key depends on its hash. In a chosen keyspace, `key` begins with a bucket.
  const plain = known.filter(({ hashed }) => !hashed)
  const keyspaces = name === null ? plain : [known.find((one) => showKeyspace(one) === name) ?? { name, hashed: false }]
  const parsed = tryFilterKey(params)
  const keys = parsed === undefined ? [] : keyspaces.map((keyspace) => storedKey(keyspace, parsed))
  const span = keyspaceSpan(keyspaces[0]!)
  const selected = ranges.filter(
    (range) =>
      (key === null ? name === null || overlaps(range, span) : keys.some((stored) => contains(range, stored))) &&
      (node === null || range.replicas.some(({ nodeId }) => nodeId === Number(node))) &&
      (!params.has('attention') || range.state !== 'ok'),
  )
  const sort = params.get('sort') ?? ''
  const rank: (range: Range) => number = ORDERS[Object.hasOwn(ORDERS, sort) ? (sort as RangeOrder) : 'load']
  selected.sort((a, b) => rank(a) - rank(b))
  return params.has('reverse') ? selected.reverse() : selected
}
