/** How the console, the commands and error messages name the keyspaces of stored keys. */

interface Keyspace {
  readonly name: string
  readonly hashed: boolean
}

/** `[start, end)` in stored keys, which begin with their keyspace. Null means no upper bound. */
interface Span {
  readonly start: string
  readonly end: string | null
}

/** The first key after the system range. */
const USER_KEYS_START = '\x01'
const DEFAULT_START = 'default\x00'

export const showKeyspace = ({ name, hashed }: Keyspace): string => (hashed ? `${name} (hashed)` : name)

export const isSystem = ({ start }: Span): boolean => start < USER_KEYS_START

/** Returns undefined for a bound that lies between keyspaces, or in the system range. */
export function tryLocate(stored: string): { keyspace: Keyspace; key: string } | undefined {
  const name = /^[A-Za-z\d][\w.-]*/.exec(stored)?.[0]
  const separator = name && stored[name.length]
  if (name === undefined || (separator !== '\x00' && separator !== '\x01')) return undefined
  return { keyspace: { name, hashed: separator === '\x01' }, key: stored.slice(name.length + 1) }
}

/** Refers to a stored key in an error message, for example as "the key in keyspace orders". */
export function keyPhrase(stored: string): string {
  const place = tryLocate(stored)
  return place === undefined ? 'the key' : `the key in keyspace ${showKeyspace(place.keyspace)}`
}

/** The keyspaces that a span is known to overlap: those of its bounds, and the default one. */
export function knownKeyspaces({ start, end }: Span): string[] {
  const [first, last] = [tryLocate(start), tryLocate(end ?? '')]
  const names = new Set<string>()
  if (first !== undefined) names.add(showKeyspace(first.keyspace))
  if (start <= DEFAULT_START && (end === null || DEFAULT_START < end)) names.add('default')
  if (last?.key) names.add(showKeyspace(last.keyspace))
  return [...names]
}

/** Says which keyspaces a span holds. The label is a bare name only if no other keyspace fits in. */
export function spanLabel(span: Span): string {
  if (isSystem(span)) return 'system'
  if (span.start === USER_KEYS_START && span.end === null) return 'all keyspaces'
  const own = tryLocate(span.start)?.keyspace
  if (own !== undefined && span.end !== null && span.end <= endOf(own)) return showKeyspace(own)
  const names = knownKeyspaces(span)
  return names.length === 0 ? 'other keyspaces' : `${names.join(', ')} and others`
}

const endOf = ({ name, hashed }: Keyspace): string => name + (hashed ? '\x02' : '\x01')
