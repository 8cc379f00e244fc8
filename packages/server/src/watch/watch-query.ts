import { keyAfter } from '@cordillera/base'
import { BUCKET_BYTES, bucketPrefixes, keyspacePrefix, spreadKey } from '@cordillera/ranges'
import { type Static, Type } from 'typebox'
import { decodeKey, nonEmpty } from '../keys/key-codec.js'
import { ScanQuery, scanOf } from '../keys/scan.js'
import { badRequest } from '../problem.js'
import { StrictObject } from '../routing/schemas.js'
import type { ServedWatchPlan } from '../served-node.js'

const DEFAULT_PROGRESS_MS = 10_000
/** A stream that an outage holds back this long ends, so that its client can try another node. */
const STALL_MS = 30_000

const { keyspace, spread, prefix, start, end, encoding } = ScanQuery.properties

export const WatchQuery = StrictObject({
  keyspace,
  spread,
  key: Type.Optional(Type.String({ description: 'Only this key.' })),
  prefix,
  start,
  end,
  since: Type.Optional(
    Type.Integer({
      minimum: 0,
      maximum: Number.MAX_SAFE_INTEGER,
      description: 'Send the changes after this version; by default from now on.',
    }),
  ),
  initial: Type.Optional(
    Type.Boolean({ description: 'Begin with the existing entries. With `since`, only if that is too old.' }),
  ),
  values: Type.Optional(Type.Boolean({ description: 'false: send only keys.' })),
  progressMs: Type.Optional(
    Type.Integer({
      minimum: 10,
      maximum: 600_000,
      description: 'Send the version after this many milliseconds of silence; by default 10,000.',
    }),
  ),
  encoding,
})
export type WatchQuery = Static<typeof WatchQuery>

/** `lastEventId` overrides `since`, because an `EventSource` reconnects to its original URL. */
export function planOf(query: WatchQuery, lastEventId: string): ServedWatchPlan {
  const { keyspace, spread, start, end, values, encoding } = scanOf(query)
  if (!/^\d{0,16}$/.test(lastEventId)) throw badRequest('Last-Event-ID must be a version')
  if (end !== null && start >= end) throw badRequest('start must be below end')
  const options = {
    values,
    since: lastEventId === '' ? query.since : Number(lastEventId),
    initial: query.initial ?? false,
    progressMs: query.progressMs ?? DEFAULT_PROGRESS_MS,
    stallMs: STALL_MS,
  }
  const prefix = keyspacePrefix(keyspace, spread)
  if (query.key === undefined) return { prefixes: spread ? bucketPrefixes(keyspace) : [prefix], start, end, ...options }
  if ((query.prefix ?? query.start ?? query.end) !== undefined) {
    throw badRequest('key cannot be combined with prefix, start or end')
  }
  const key = nonEmpty(decodeKey(query.key, encoding))
  const prefixes = [spread ? spreadKey(prefix, key).slice(0, prefix.length + BUCKET_BYTES) : prefix]
  return { prefixes, start: key, end: keyAfter(key), ...options }
}
