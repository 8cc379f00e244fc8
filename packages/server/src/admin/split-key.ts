import { CordilleraError, type Key } from '@cordillera/base'
import { BUCKET_BYTES, isSpreadBound, KEY_BYTES_MAX, keyspacePrefix, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { decodeKey, type Encoding, utf8Of } from '../keys/key-codec.js'
import { DEFAULT_CHOICE, type KeyspaceChoice, namedKeyspace } from '../keys/keyspace-parameter.js'
import { badRequest } from '../problem.js'
import type { ServedAdmin } from '../served-node.js'
import type { RangeInfo } from './cluster-schemas.js'
import type { SplitQuery } from './operator-schemas.js'
import { findRange, viewRange } from './range-pages.js'

/**
 * Turns the split key of a request into a stored key. Throws BAD_REQUEST if it is outside the
 * range, and CONFLICT if it is already a boundary. The node checks again, because ranges can
 * change.
 */
export async function splitKeyOf(node: ServedAdmin, rangeId: number, text: string, query: SplitQuery): Promise<Key> {
  const range = await findRange(node, rangeId)
  if (rangeId === SYSTEM_RANGE_ID) throw badRequest(`range ${rangeId} is the system range and cannot be split`)
  const { keyspace, spread } = namedKeyspace(query) ?? keyspaceOf(range)
  const bound = boundOf(text, query, spread)
  const key = keyspacePrefix(keyspace, spread) + bound
  const holder = (await node.ranges({ key })).ranges[0]
  if (holder !== undefined && bound !== '' && isBoundary(holder, { keyspace, spread }, bound)) {
    throw new CordilleraError('CONFLICT', {
      detail: `the key is already a boundary: range ${holder.rangeId} begins there`,
    })
  }
  if (holder?.rangeId === rangeId) return key
  const elsewhere = holder === undefined ? '' : `; range ${holder.rangeId} holds it`
  throw badRequest(`the key is not in ${boundsOf(range)}${elsewhere}`)
}

function keyspaceOf({ keyspace, spread = false }: RangeInfo): KeyspaceChoice {
  return keyspace === '' ? DEFAULT_CHOICE : { keyspace, spread }
}

function boundOf(text: string, { encoding = 'text' }: { encoding?: Encoding }, spread: boolean): Key {
  const bytes = utf8Of(text).toString('latin1')
  if (!spread) return decodeKey(bytes, encoding)
  const bound = decodeKey(bytes, encoding, KEY_BYTES_MAX + BUCKET_BYTES)
  if (isSpreadBound(bound)) return bound
  throw badRequest('a spread keyspace must be split at a bucket (0-9, a-f), optionally followed by a key')
}

function isBoundary(range: RangeInfo, { keyspace, spread }: KeyspaceChoice, bound: Key): boolean {
  return range.keyspace === keyspace && (range.spread ?? false) === spread && range.start === bound
}

function boundsOf(range: RangeInfo): string {
  const { start, end, encoding } = viewRange(range)
  const last = end === null ? (range.keyspace === '' ? 'infinity' : 'the end') : JSON.stringify(end)
  const spelled = encoding === undefined ? '' : ` in ${encoding}`
  const keyspace = range.keyspace === '' ? '' : ` of ${range.spread ? 'spread ' : ''}keyspace ${range.keyspace}`
  return `range ${range.rangeId}, which holds [${JSON.stringify(start)}, ${last})${keyspace}${spelled}`
}
