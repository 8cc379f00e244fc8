import { assert, type Key, type RangeId } from '@cordillera/base'
import type { Span } from '../descriptors/descriptor.js'
import { KEYSPACE_NAME_BYTES_MAX } from '../limits.js'
import type { ScanPage, ScanPlan } from './scan.js'

/**
 * System keys begin with `\x00`. User keys begin with their keyspace's name and a separator: `\x00`
 * for a plain keyspace, `\x01` for a hash-partitioned one (see `hashed-keyspace.ts`). Names contain
 * neither byte, so keyspaces are contiguous and disjoint.
 */
export const SYSTEM_RANGE_ID: RangeId = 1
export const SYSTEM_SPAN = { start: '', end: '\x01' } as const satisfies Span
export const DEFAULT_KEYSPACE = 'default'

const SEPARATOR = '\x00'
const HASHED_SEPARATOR = '\x01'
const AFTER_HASHED_SEPARATOR = '\x02'
const NAME_PATTERN = /^[A-Za-z0-9][A-Za-z0-9._-]*$/

export function isKeyspaceName(name: string): boolean {
  return name.length <= KEYSPACE_NAME_BYTES_MAX && NAME_PATTERN.test(name)
}

/** Check user input with {@link isKeyspaceName} first. */
export function keyspacePrefix(name: string, hashed = false): Key {
  assert(isKeyspaceName(name), 'a keyspace has a valid name')
  return name + (hashed ? HASHED_SEPARATOR : SEPARATOR)
}

export function keyspaceSpan(name: string, hashed = false): Span & { readonly end: Key } {
  const start = keyspacePrefix(name, hashed)
  return { start, end: name + (hashed ? AFTER_HASHED_SEPARATOR : HASHED_SEPARATOR) }
}

/** Holds the queues of all locks. An entry's key is `keyspace \x00 name \x00 id`. */
export const LOCKS_KEYSPACE = 'cordillera.locks'
export const LOCKS_SPAN = keyspaceSpan(LOCKS_KEYSPACE)

/** The stored prefix of the keyspace's locks. Their names follow it. */
export function locksPrefix(keyspace: string): Key {
  return LOCKS_SPAN.start + keyspacePrefix(keyspace)
}

export interface KeyInKeyspace {
  readonly keyspace: string
  readonly hashed: boolean
  /** The user's key, preceded by its bucket if `hashed` is set. */
  readonly key: Key
}

/** Returns undefined for system keys and other keys without a valid keyspace prefix. */
export function splitKeyspace(key: Key): KeyInKeyspace | undefined {
  let at = 0
  while (at < key.length && key[at] !== SEPARATOR && key[at] !== HASHED_SEPARATOR) at++
  const keyspace = key.slice(0, at)
  if (at === key.length || !isKeyspaceName(keyspace)) return undefined
  return { keyspace, hashed: key[at] === HASHED_SEPARATOR, key: key.slice(at + 1) }
}

/** The length of the key that the user gave, without keyspace prefix and bucket. */
export function userKeyBytes(key: Key): number {
  for (let at = 0; at < key.length; at++) {
    if (key[at] === SEPARATOR) return key.length - at - 1
    if (key[at] === HASHED_SEPARATOR) return key.length - at - 2
  }
  return key.length
}

/** Builds a key in the system range. Numbers become 14 hex digits, so they sort by value. */
export function systemKey(...parts: readonly (string | number)[]): Key {
  assert(parts.length > 0, 'a system key has a part')
  let key = ''
  for (const part of parts) key += SEPARATOR + (typeof part === 'number' ? numberPart(part) : textPart(part))
  return key
}

function numberPart(value: number): string {
  assert(Number.isSafeInteger(value) && value >= 0, 'a number in a system key is a safe integer')
  return value.toString(16).padStart(14, '0')
}

function textPart(text: string): string {
  for (let i = 0; i < text.length; i++) {
    const char = text.charCodeAt(i)
    assert(char !== 0 && char <= 0xff, 'text in a system key consists of non-zero bytes')
  }
  return text
}

export interface Keyspace {
  readonly name: string
  /** True for the hash-partitioned keyspace of this name. */
  readonly hashed: boolean
}

type Scan = (plan: ScanPlan) => Promise<ScanPage>

/** A grant with a prefix has a span in each bucket, so a user can have many empty spans. */
const CONCURRENT_SPANS = 32

/** Lists the keyspaces that have an entry in the sorted `spans`. */
export async function listKeyspaces(
  scan: Scan,
  spans: readonly Span[] = [{ start: SYSTEM_SPAN.end, end: null }],
): Promise<Keyspace[]> {
  const keyspaces: Keyspace[] = []
  for (let from = 0; from < spans.length; from += CONCURRENT_SPANS) {
    const lists = await Promise.all(spans.slice(from, from + CONCURRENT_SPANS).map((span) => keyspacesIn(span, scan)))
    for (const found of lists.flat()) {
      const last = keyspaces.at(-1)
      if (last?.name !== found.name || last.hashed !== found.hashed) keyspaces.push(found)
    }
  }
  return keyspaces
}

/** Reads one key of each keyspace. */
async function keyspacesIn({ start, end }: Span, scan: Scan): Promise<Keyspace[]> {
  const keyspaces: Keyspace[] = []
  while (end === null || start < end) {
    const page = { reverse: false, limit: 1, bytesMax: 1, values: false, at: 0, isLastPage: true }
    const [first] = (await scan({ start, end, ...page })).entries
    if (first === undefined) break
    const found = splitKeyspace(first.key)
    if (found !== undefined) keyspaces.push({ name: found.keyspace, hashed: found.hashed })
    start = found === undefined ? first.key + SEPARATOR : keyspaceSpan(found.keyspace, found.hashed).end
  }
  return keyspaces
}
