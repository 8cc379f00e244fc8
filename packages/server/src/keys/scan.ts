import type { ScanQuery } from '@cordillera/api'
import { assert, badRequest, type Key, prefixEnd, SMALL_CALL_BYTES } from '@cordillera/base'
import {
  BUCKET_BYTES,
  bucketPrefixes,
  type KeySpan,
  keyspaceSpan,
  type ScanEntry,
  type ScanResult,
  withExpiryMs,
  withoutValueHeader,
} from '@cordillera/ranges'
import { DEFAULT_PAGE_ENTRIES } from '../limits.js'
import { decodeKey, type EncodedEntry, type Encoding, encodeEntry } from '../messages/key-codec.js'
import type { ServedRouter } from '../served-node.js'
import { decodeCursor, encodeCursor, type ScanState } from './cursor.js'
import { chosenKeyspace, DEFAULT_CHOICE } from './keyspace-parameter.js'

/**
 * A page consists of parts. Each is one answer of the router, with at least one entry. A scan
 * reserves this much before each part, so larger parts would admit fewer scans.
 */
export const PART_BYTES_MAX = 1 << 20

export function scanOf(query: ScanQuery): ScanState {
  if (query.cursor !== undefined) return continued(query, query.cursor)
  const encoding: Encoding = query.encoding ?? 'text'
  const options = {
    ...(chosenKeyspace(query.keyspace, query.hashed) ?? DEFAULT_CHOICE),
    at: 0,
    reverse: query.reverse ?? false,
    values: query.values ?? true,
    limit: query.limit ?? DEFAULT_PAGE_ENTRIES,
    encoding,
  }
  if (query.wholeParts && query.prefix === undefined) throw badRequest('wholeParts needs a prefix')
  if (query.prefix !== undefined) {
    if (query.start !== undefined || query.end !== undefined) {
      throw badRequest('prefix cannot be combined with start or end')
    }
    const prefix = decodeKey(query.prefix, encoding)
    return { start: prefix, end: prefixEnd(prefix, query) ?? null, ...options }
  }
  const end = query.end === undefined ? null : decodeKey(query.end, encoding)
  // No key lies below it. If it meant "no end", an unset variable would select all further keys.
  if (end === '') throw badRequest('end must not be empty; leave it out to go on to the last key')
  return { start: query.start === undefined ? '' : decodeKey(query.start, encoding), end, ...options }
}

/** A span of stored keys that holds every entry of the scan. */
export function storedSpanOf({ keyspace, hashed, start, end }: ScanState): KeySpan {
  const whole = keyspaceSpan(keyspace, hashed)
  return hashed ? whole : { start: whole.start + start, end: end === null ? whole.end : whole.start + end }
}

export async function scanPart(
  router: ServedRouter,
  scan: ScanState,
  deadlineMs: number,
  isLastPage = false,
): Promise<ScanResult> {
  if (scan.end !== null && scan.start >= scan.end) return { entries: [], more: false, at: scan.at }
  const { start, end, reverse, limit, values, at } = scan
  const page = { reverse, limit, values, bytesMax: PART_BYTES_MAX, at, isLastPage }
  if (scan.hashed)
    return router.scanMerged({ prefixes: bucketPrefixes(scan.keyspace), start, end, ...page }, deadlineMs)
  return router.scan({ ...storedSpanOf(scan), ...page }, deadlineMs)
}

/** Returns the rest of the scan, pinned to the page's snapshot, or undefined at the end. */
export function restOf(scan: ScanState, page: ScanResult): ScanState | undefined {
  const last = page.entries.at(-1)
  if (!page.more || last === undefined) return undefined
  assert(scan.at === 0 || scan.at === page.at, 'a page must come from the requested snapshot')
  const key = userKey(scan, last.key)
  return scan.reverse ? { ...scan, at: page.at, end: key } : { ...scan, at: page.at, start: `${key}\x00` }
}

export type EntryFormat = Pick<ScanState, 'keyspace' | 'hashed' | 'values' | 'encoding'>

/** Begins an answer with its entries. Yields full chunks, and returns the remainder. */
export function* entriesJson(scan: EntryFormat, entries: readonly (ScanEntry | null)[]): Generator<string, string> {
  let text = '{"entries":['
  let separator = ''
  for (const entry of entries) {
    text += separator
    if (entry === null) text += 'null'
    else if (scan.values && entry.value.length > SMALL_CALL_BYTES) text = yield* largeEntry(text, scan, entry)
    else text += JSON.stringify(answerEntry(scan, entry))
    separator = ','
    if (text.length >= CHUNK_CHARS) {
      yield text
      text = ''
    }
  }
  return text
}

/** Serializes a page in chunks. */
export function* jsonOf(scan: ScanState, page: ScanResult, isResumable = true): Generator<string> {
  const text = yield* entriesJson(scan, page.entries)
  const rest = restOf(scan, page)
  if (rest === undefined) yield `${text}]}`
  else yield isResumable ? `${text}],"cursor":"${encodeCursor(rest)}"}` : `${text}],"more":true}`
}

/** Serializes all remaining entries as NDJSON. Reads ahead no further than one page. */
export async function* linesOf(
  scan: ScanState,
  firstPage: ScanResult,
  nextPage: (scan: ScanState) => Promise<ScanResult>,
): AsyncGenerator<string> {
  let at = scan
  let page = firstPage
  for (;;) {
    let lines = ''
    for (const entry of page.entries) {
      if (scan.values && entry.value.length > SMALL_CALL_BYTES) lines = yield* largeEntry(lines, at, entry)
      else lines += JSON.stringify(answerEntry(at, entry))
      lines += '\n'
      if (lines.length >= CHUNK_CHARS) {
        yield lines
        lines = ''
      }
    }
    if (lines !== '') yield lines
    const rest = restOf(at, page)
    if (rest === undefined) return
    page = await nextPage(rest)
    at = rest
  }
}

/**
 * Appends an entry to `text`, yields full chunks, and returns the remainder. Escaping can make a
 * value six times larger than the budget assumes, so it happens only as fast as the client reads.
 */
function* largeEntry(text: string, scan: EntryFormat, entry: ScanEntry): Generator<string, string> {
  const { key, value = '', ...rest } = answerEntry(scan, entry)
  let chunk = `${text}{"key":${JSON.stringify(key)},"value":"`
  for (let at = 0; at < value.length;) {
    let end = at + SMALL_CALL_BYTES
    // Keep surrogate pairs together.
    if ((value.codePointAt(end - 1) ?? 0) > 0xffff) end++
    chunk += JSON.stringify(value.slice(at, end)).slice(1, -1)
    at = end
    if (chunk.length < CHUNK_CHARS) continue
    yield chunk
    chunk = ''
  }
  return `${chunk}",${JSON.stringify(rest).slice(1)}`
}

/** Large enough to need few writes, and small enough that a slow client holds little memory. */
const CHUNK_CHARS = 64 * 1024

const CURSOR_PARAMETERS = [
  'keyspace',
  'hashed',
  'prefix',
  'wholeParts',
  'start',
  'end',
  'reverse',
  'values',
  'encoding',
] as const

function continued(query: ScanQuery, cursor: string): ScanState {
  const conflict = CURSOR_PARAMETERS.find((name) => query[name] !== undefined)
  if (conflict !== undefined) throw badRequest(`cursor cannot be combined with ${conflict}`)
  const state = decodeCursor(cursor)
  return query.limit === undefined ? state : { ...state, limit: query.limit }
}

function answerEntry(scan: EntryFormat, entry: ScanEntry): EncodedEntry & { version: number } {
  const shown = scan.values ? withoutValueHeader(entry.key, entry.value) : undefined
  const encoded = encodeEntry(userKey(scan, entry.key), shown, scan.encoding)
  const { key, value, encoding } = encoded
  const { version } = entry
  const answer = withExpiryMs(value === undefined ? { key, version } : { key, value, version }, entry.expiresAt)
  return encoding === undefined ? answer : { ...answer, encoding }
}

function userKey(scan: EntryFormat, key: Key): Key {
  return key.slice(scan.keyspace.length + 1 + (scan.hashed ? BUCKET_BYTES : 0))
}
