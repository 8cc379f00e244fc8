import { Buffer } from 'node:buffer'
import type { RangeFilter, RangeInfo, RangesPage, RangesQuery } from '@cordillera/api'
import { badRequest, CordilleraError, type Key, keyToText } from '@cordillera/base'
import { keyspacePrefix, keyspaceSpan } from '@cordillera/ranges'
import { invalidCursor } from '../keys/cursor.js'
import { DEFAULT_CHOICE, namedKeyspace, storedKey } from '../keys/keyspace-parameter.js'
import { DEFAULT_PAGE_ENTRIES } from '../limits.js'
import { encodeEntry } from '../messages/key-codec.js'
import type { ServedAdmin } from '../served-node.js'
import { decodeAdminKey } from './admin-key.js'

/** A cursor holds a key, so paging can continue after any split or merge. */
const CURSOR_PREFIX = 'from:'

function rangeFilterOf(query: RangesQuery): RangeFilter {
  const { key, node, encoding } = query
  const chosen = namedKeyspace(query)
  if (key === undefined && encoding !== undefined) throw badRequest('encoding requires key')
  const { keyspace, hashed } = chosen ?? DEFAULT_CHOICE
  const prefix = keyspacePrefix(keyspace, hashed)
  return {
    ...(key === undefined ? {} : { key: storedKey(prefix, hashed, decodeAdminKey(key, encoding)) }),
    ...(node === undefined ? {} : { node }),
    ...(chosen === undefined ? {} : { span: keyspaceSpan(keyspace, hashed) }),
  }
}

export async function rangesPage(node: ServedAdmin, query: RangesQuery): Promise<RangesPage> {
  const filter = rangeFilterOf(query)
  const limit = query.limit ?? DEFAULT_PAGE_ENTRIES
  if (query.sort === 'load') {
    if (query.cursor !== undefined) throw badRequest('sort=load has only one page; raise limit instead of using cursor')
    const loadOf = (range: RangeInfo): number => range.readsPerSec + range.writesPerSec
    const { ranges, incomplete } = await node.ranges(filter)
    const busiest = ranges.toSorted((a, b) => loadOf(b) - loadOf(a))
    return { ranges: busiest.slice(0, limit).map(viewRange), ...(incomplete && { incomplete }) }
  }
  const from = query.cursor === undefined ? '' : decodeCursor(query.cursor)
  const { ranges, next, incomplete } = await node.ranges({ ...filter, from, limit })
  return {
    ranges: ranges.map(viewRange),
    ...(next !== undefined && { cursor: encodeCursor(next) }),
    ...(incomplete && { incomplete }),
  }
}

export function viewRange(range: RangeInfo): RangeInfo {
  const { start, end, endKey } = range
  const isText = keyToText(start) !== undefined && keyToText(end ?? endKey ?? '') !== undefined
  const view = (bound: Key): string => encodeEntry(bound, undefined, isText ? 'text' : 'base64url').key
  return {
    ...range,
    start: view(start),
    end: end && view(end),
    ...(endKey && { endKey: view(endKey) }),
    ...(!isText && { encoding: 'base64url' }),
  }
}

function encodeCursor(from: Key): string {
  return Buffer.from(CURSOR_PREFIX + from, 'latin1').toString('base64url')
}

function decodeCursor(cursor: string): Key {
  const text = Buffer.from(cursor, 'base64url').toString('latin1')
  if (!text.startsWith(CURSOR_PREFIX)) throw invalidCursor()
  return text.slice(CURSOR_PREFIX.length)
}

export async function findRange(node: ServedAdmin, rangeId: number): Promise<RangeInfo> {
  const range = (await node.ranges({ rangeId })).ranges[0]
  if (range === undefined) throw new CordilleraError('NOT_FOUND', { detail: `there is no range ${rangeId}` })
  return range
}
