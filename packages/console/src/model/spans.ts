import { knownKeyspaces, showKey, showKeyspace, tryLocate } from '@cordillera/base'
import { type Bytes, fromBase64url, toBase64url } from './bytes.js'

export { isSystem, showKeyspace, spanLabel, tryLocate } from '@cordillera/base'

export interface Keyspace {
  readonly name: string
  /** A hashed keyspace is separate from the plain one of the same name. */
  readonly hashed: boolean
}

/** `[start, end)` in stored keys, which begin with their keyspace. Null means no upper bound. */
export interface Span {
  readonly start: Bytes
  readonly end: Bytes | null
}

export const DEFAULT_KEYSPACE: Keyspace = { name: 'default', hashed: false }

export const storedKey = ({ name, hashed }: Keyspace, key: Bytes): Bytes => name + (hashed ? '\x01' : '\x00') + key

export const keyspaceSpan = (keyspace: Keyspace): Span => ({
  start: storedKey(keyspace, ''),
  end: keyspace.name + (keyspace.hashed ? '\x02' : '\x01'),
})

export const contains = ({ start, end }: Span, key: Bytes): boolean => start <= key && (end === null || key < end)

export const overlaps = (a: Span, b: Span): boolean => contains(a, b.start) || contains(b, a.start)

/** A span as the parameter of an address. No span ends at the empty key, so that means no end. */
export const spanParam = ({ start, end }: Span): string => `${toBase64url(start)}.${toBase64url(end ?? '')}`

export function tryParseSpan(param: string | null): Span | undefined {
  try {
    const [start, end] = param?.split('.').map(fromBase64url) ?? []
    return start === undefined || end === undefined ? undefined : { start, end: end || null }
  } catch {
    return undefined
  }
}

/** The keyspace in which a span begins, or else the one in which it ends. */
export function tryKeyspaceOf({ start, end }: Span): Keyspace | undefined {
  const [first, last] = [tryLocate(start), tryLocate(end ?? '')]
  return first?.keyspace ?? (last?.key ? last.keyspace : undefined)
}

/** The keyspace that an action on a span starts with: the default one, if the span has its keys. */
export function tryMainKeyspaceOf(span: Span): Keyspace | undefined {
  return overlaps(span, keyspaceSpan(DEFAULT_KEYSPACE)) ? DEFAULT_KEYSPACE : tryKeyspaceOf(span)
}

/** The store keeps its own data, such as locks, in keyspaces with such names. */
export const isReservedName = (name: string): boolean => name.startsWith('cordillera.')

/** Lists each keyspace once: the default one, then the users' others, and then the store's own. */
export function sortKeyspaces(keyspaces: readonly Keyspace[]): Keyspace[] {
  const rank = ({ name }: Keyspace): number => (name === DEFAULT_KEYSPACE.name ? 0 : isReservedName(name) ? 2 : 1)
  const distinct = new Map(keyspaces.map((keyspace) => [showKeyspace(keyspace), keyspace]))
  return [...distinct.values()].sort((a, b) => rank(a) - rank(b) || (storedKey(a, '') < storedKey(b, '') ? -1 : 1))
}

/** Shows both bounds, with their keyspaces if the heading names several. An open one is undefined. */
export function showBounds(span: Span): [start: string | undefined, end: string | undefined] {
  const isAmbiguous = knownKeyspaces(span).length > 1
  const show = (bound: Bytes | null): string | undefined => {
    const place = tryLocate(bound ?? '')
    if (place === undefined || place.key === '') return undefined
    return `${isAmbiguous ? `${showKeyspace(place.keyspace)} › ` : ''}${showKey(place.key)}`
  }
  return [show(span.start), show(span.end)]
}

/** The index of the span that contains the key, or else of the last one that begins before it. */
export function indexOfKey(sorted: readonly Span[], key: Bytes): number {
  let low = 0
  let high = sorted.length
  while (low < high) {
    const middle = (low + high) >> 1
    if (sorted[middle]!.start <= key) low = middle + 1
    else high = middle
  }
  return low - 1
}
