import { Buffer } from 'node:buffer'
import type { RangeFilter, RangeInfo, RangesPage, RangesQuery } from '@cordillera/api'
import { CordilleraError } from '@cordillera/base'
import { keyspacePrefix, keyspaceSpan } from '@cordillera/ranges'
import { invalidCursor } from '../keys/cursor.js'
import { decodeKey, encodeEntry } from '../keys/key-codec.js'
import { DEFAULT_CHOICE, namedKeyspace, storedKey } from '../keys/keyspace-parameter.js'
import { DEFAULT_PAGE_ENTRIES } from '../limits.js'
import { badRequest } from '../problem.js'
import type { ServedAdmin } from '../served-node.js'

export function rangeFilterOf(query: RangesQuery): RangeFilter {
  const { key, node, encoding } = query
  const chosen = namedKeyspace(query)
  if (key === undefined && encoding !== undefined) throw badRequest('encoding requires key')
  const { keyspace, spread } = chosen ?? DEFAULT_CHOICE
  const prefix = keyspacePrefix(keyspace, spread)
  return {
    ...(key === undefined ? {} : { key: storedKey(prefix, spread, decodeKey(key, encoding ?? 'text')) }),
    ...(node === undefined ? {} : { node }),
    ...(chosen === undefined ? {} : { span: keyspaceSpan(keyspace, spread) }),
  }
}

export function rangesPage(all: readonly RangeInfo[], query: RangesQuery): RangesPage {
  const limit = query.limit ?? DEFAULT_PAGE_ENTRIES
  if (query.sort === 'load') {
    if (query.cursor !== undefined) throw badRequest('sort=load has only one page; raise limit instead of using cursor')
    const loadOf = (range: RangeInfo): number => range.readsPerSec + range.writesPerSec
    const busiest = [...all].sort((a, b) => loadOf(b) - loadOf(a))
    return { ranges: busiest.slice(0, limit).map(viewRange) }
  }
  const from = query.cursor === undefined ? 0 : resumeAt(all, query.cursor)
  const page = all.slice(from, from + limit)
  const last = page.at(-1)
  const ranges = page.map(viewRange)
  return last === undefined || from + limit >= all.length ? { ranges } : { ranges, cursor: cursorAt(last) }
}

export function viewRange(range: RangeInfo): RangeInfo {
  const start = encodeEntry(range.start, undefined, 'text')
  const end = range.end === null ? undefined : encodeEntry(range.end, undefined, 'text')
  if (start.encoding === undefined && end?.encoding === undefined) {
    return { ...range, start: start.key, end: end?.key ?? null }
  }
  return {
    ...range,
    start: encodeEntry(range.start, undefined, 'base64url').key,
    end: range.end === null ? null : encodeEntry(range.end, undefined, 'base64url').key,
    encoding: 'base64url',
  }
}

/** Includes the start key, so paging can continue even if the range is merged away. */
function cursorAt(range: RangeInfo): string {
  return Buffer.from(`${range.rangeId}\n${position(range)}`, 'latin1').toString('base64url')
}

function resumeAt(all: readonly RangeInfo[], cursor: string): number {
  const match = /^(\d{1,16})\n(.*)$/s.exec(Buffer.from(cursor, 'base64url').toString('latin1'))
  if (match === null) throw invalidCursor()
  const same = all.findIndex((range) => range.rangeId === Number(match[1]))
  if (same >= 0) return same + 1
  const next = all.findIndex((range) => position(range) > match[2]!)
  return next < 0 ? all.length : next
}

function position(range: RangeInfo): string {
  return range.keyspace === '' ? '' : keyspacePrefix(range.keyspace, range.spread) + range.start
}

export async function findRange(node: ServedAdmin, rangeId: number): Promise<RangeInfo> {
  const range = (await node.ranges({ rangeId })).ranges[0]
  if (range === undefined) throw new CordilleraError('NOT_FOUND', { detail: `there is no range ${rangeId}` })
  return range
}
