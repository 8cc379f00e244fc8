import { distance as editDistance } from 'fastest-levenshtein'
import { badRequest } from './level-error.js'

const ENCODINGS = ['keyEncoding', 'valueEncoding']
const CALL = [...ENCODINGS, 'sublevel', 'signal']
const READ = [...CALL, 'snapshot']
const RANGE = [...READ, 'prefix', 'gt', 'gte', 'lt', 'lte', 'reverse', 'limit']
const DEL_OPERATION = [...ENCODINGS, 'sublevel', 'ifVersion']

/** The options that each kind of call honours. */
const OPTIONS = {
  get: [...READ, 'maxStalenessMs', 'while'],
  getSync: [...ENCODINGS, 'sublevel', 'snapshot', 'maxStalenessMs'],
  put: [...CALL, 'ifVersion', 'ttl', 'expiresAt', 'onVersion', 'while'],
  del: [...CALL, 'ifVersion', 'onVersion', 'while'],
  add: ['keyEncoding', 'sublevel', 'signal', 'ttl', 'while'],
  touch: ['keyEncoding', 'sublevel', 'signal', 'ifVersion', 'while'],
  putOperation: [...DEL_OPERATION, 'ttl', 'expiresAt', 'type', 'key', 'value'],
  delOperation: [...DEL_OPERATION, 'type', 'key', 'value'],
  checkOperation: [...DEL_OPERATION, 'type', 'key'],
  write: ['signal', 'onVersion', 'while'],
  iterator: [...RANGE, 'keys', 'values'],
  clear: RANGE,
  seek: ENCODINGS,
  none: [],
  sublevel: [...ENCODINGS, 'separator'],
  transaction: ['isolation', 'signal', 'onVersion', 'while'],
  onDisk: [...ENCODINGS, 'signal'],
  onDiskByPrefix: [...ENCODINGS, 'signal', 'prefix'],
  keyspaces: ['signal'],
} satisfies Record<string, string[]>

export type CallKind = keyof typeof OPTIONS

const OURS = new Set([
  ...Object.values(OPTIONS).flat(),
  ...['since', 'initial', 'progressMs', 'maxBytes', 'onDecodeError', 'keyspace'],
])

/** Names from the HTTP API and from other stores, and the option that does their job here. */
const SYNONYMS: readonly (readonly [RegExp, string])[] = [
  [/^(ttl|expir)/i, 'ttl'],
  [/^(version|expectedVersion|if_?(Match|NoneMatch|Absent|Exists|NotExists))$/i, 'ifVersion'],
  [/^(timeoutMs|abortSignal)$/, 'signal'],
  [/^(maxStale|stale)/i, 'maxStalenessMs'],
  [/^(startsWith|keyPrefix)$/, 'prefix'],
  [/^(isolationLevel|serializable)$/, 'isolation'],
  [/^(lock|fence)$/, 'while'],
  [/^start$/, 'gte'],
  [/^end$/, 'lt'],
]

/** Elsewhere these names are foreign. In a range, ignoring one would select too many keys. */
const RANGE_SYNONYMS: typeof SYNONYMS = [
  [/^(from|min|begin|after|lower|start)(Key|Bound|At|After)?$/, 'gte'],
  [/^(to|max|until|before|upper|end|stop)(Key|Bound|At|Before)?$/, 'lt'],
  [/^(range|match|pattern|filter|where|beginsWith)$/, 'prefix'],
]

/** Maps a name to the option that it resembles, or to '' if it is foreign. */
const resemblances = new Map<string, string>()
const RESEMBLANCES_MAX = 1_000

/**
 * Throws `BAD_REQUEST` for an option of ours that `method` does not honour, and for a name close to
 * one of ours. Other names pass, because Level hands them to hooks and event listeners.
 *
 * `inherited` holds the options of a batch, which `abstract-level` copies into its operations.
 */
export function checkOptions(method: string, kind: CallKind, options: unknown, inherited?: object | null): void {
  if (options === undefined || options === null) return
  if (typeof options !== 'object' || Array.isArray(options))
    throw badRequest(`the options of ${method} must be an object`)
  const allowed: readonly string[] = OPTIONS[kind]
  for (const name in options) {
    const value = (options as Record<string, unknown>)[name]
    if (value === undefined) continue
    if (allowed.includes(name)) checkValue(name, value)
    else if (meantBy(name, allowed) !== '' && value !== inherited?.[name as never]) throw refusal(method, name, allowed)
  }
}

/** For functions that have no hooks or listeners: throws `BAD_REQUEST` for every other name. */
export function checkOnlyOptions(method: string, allowed: readonly string[], options: unknown): void {
  if (options === undefined || options === null) return
  if (typeof options !== 'object') throw badRequest(`the options of ${method} must be an object`)
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined) continue
    if (!allowed.includes(name)) throw refusal(method, name, allowed)
    if (name === 'signal') checkValue(name, value)
  }
}

function checkValue(name: string, value: unknown): void {
  if (name === 'prefix' && value === null) throw badRequest('prefix must be a key, not null')
  if (value === null) return
  if (name === 'signal' && typeof (value as AbortSignal).addEventListener !== 'function')
    throw badRequest('signal must be an AbortSignal')
  // Level would read any other value as "no limit".
  if (name === 'limit' && !Number.isInteger(value) && value !== Number.POSITIVE_INFINITY)
    throw badRequest('limit must be a whole number, or Infinity')
}

function refusal(method: string, name: string, allowed: readonly string[]): Error {
  const meant = meantBy(name, allowed)
  const listed = allowed.length === 0 ? 'it takes none' : `it takes ${allowed.join(', ')}`
  return badRequest(
    `${method} has no option "${name}"; ${allowed.includes(meant) ? `did you mean "${meant}"?` : listed}`,
  )
}

function meantBy(name: string, allowed: readonly string[]): string {
  const meant = allowed.includes('gte') ? RANGE_SYNONYMS.find(([pattern]) => pattern.test(name))?.[1] : undefined
  return meant ?? resemblanceOf(name)
}

function resemblanceOf(name: string): string {
  let meant = resemblances.get(name)
  if (meant === undefined) {
    meant = OURS.has(name) ? name : (SYNONYMS.find(([pattern]) => pattern.test(name))?.[1] ?? misspelt(name))
    if (resemblances.size < RESEMBLANCES_MAX) resemblances.set(name, meant)
  }
  return meant
}

/** The shorter an option's name, the closer a word must be to count as a misspelling. */
function misspelt(name: string): string {
  // `sync` is an option of `classic-level`.
  if (name === 'sync') return ''
  const word = name.toLowerCase()
  const letters = (text: string): string => [...text].sort().join('')
  for (const option of OURS) {
    const known = option.toLowerCase()
    const editsMax = known.length < 3 ? 0 : known.length < 8 ? 1 : 2
    if (editDistance(word, known) <= editsMax || (known.length > 4 && letters(word) === letters(known))) return option
  }
  return ''
}
