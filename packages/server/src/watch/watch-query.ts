import type { WatchQuery } from '@cordillera/api'
import { badRequest, keyAfter, WATCH_PROGRESS_MS } from '@cordillera/base'
import { BUCKET_BYTES, bucketPrefixes, hashedKey, keyspacePrefix } from '@cordillera/ranges'
import type { WatchPlan } from '@cordillera/router'
import { scanOf } from '../keys/scan.js'
import { decodeKey, nonEmpty } from '../messages/key-codec.js'

/** A stream that an outage holds back this long ends, so that its client can try another node. */
const STALL_MS = 30_000

/** `lastEventId` overrides `since`, because an `EventSource` reconnects to its original URL. */
export function planOf(query: WatchQuery, lastEventId: string): WatchPlan {
  const { keyspace, hashed, start, end, values, encoding } = scanOf(query)
  if (!/^\d{0,16}$/.test(lastEventId)) throw badRequest('Last-Event-ID must be a version')
  if (end !== null && start >= end) throw badRequest('start must be below end')
  const options = {
    values,
    since: lastEventId === '' ? query.since : Number(lastEventId),
    initial: query.initial ?? false,
    progressMs: query.progressMs ?? WATCH_PROGRESS_MS,
    stallMs: STALL_MS,
  }
  const prefix = keyspacePrefix(keyspace, hashed)
  if (query.key === undefined) return { prefixes: hashed ? bucketPrefixes(keyspace) : [prefix], start, end, ...options }
  if ((query.prefix ?? query.start ?? query.end) !== undefined) {
    throw badRequest('key cannot be combined with prefix, start or end')
  }
  const key = nonEmpty(decodeKey(query.key, encoding))
  const prefixes = [hashed ? hashedKey(prefix, key).slice(0, prefix.length + BUCKET_BYTES) : prefix]
  return { prefixes, start: key, end: keyAfter(key), ...options }
}
