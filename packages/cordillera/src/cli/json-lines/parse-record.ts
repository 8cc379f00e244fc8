import { badRequest, CordilleraError, KEY_SYNTAX_RULES, type Key, refuseSeconds, tryReadKey } from '@cordillera/base'
import { EXPIRES_AT_MS_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX } from '@cordillera/ranges'
import { messageOf } from '@cordillera/runtime'

/** A line of an export. */
export interface Entry {
  readonly key: string
  readonly value: string
  readonly expiresAt?: number | undefined
  readonly keyEncoding?: 'base64url' | undefined
  readonly valueEncoding?: 'base64url' | undefined
}

export interface Put {
  /** The bytes of the key, which are the same however the line spells it. */
  readonly key: Key
  /** The operation for `POST /v1/batch`. */
  readonly json: string
}

/** A valid entry has seven members at most, and none is nested. */
const ENTRY_MEMBERS_MAX = 16
/** mongoexport writes an id as an object with one of these fields. */
const MONGO_ID_TYPES = ['$oid', '$numberLong', '$numberInt']

/** No longer text can be a record. An entry may write each of its bytes as `\u0000`. */
export function recordSizeMax(keyField: string | undefined): number {
  return (keyField === undefined ? 6 : 1) * VALUE_BYTES_MAX + (1 << 20)
}

/** Repeats the checks of the server, because that refuses a whole batch without naming the entry. */
export function parseRecord(text: string, keyField: string | undefined): Put {
  if (keyField === undefined) return putOf(parseEntry(text))
  const key = keyOfDocument(text, keyField)
  const spansLines = text.includes('\n') || text.includes('\r')
  return putOf({ key, value: spansLines ? withoutWhiteSpace(text) : text })
}

function parseObject(text: string): Record<string, unknown> {
  if (!text.startsWith('{')) throw badRequest('each line must be one JSON object, like the first')
  try {
    return JSON.parse(text)
  } catch (cause) {
    throw badRequest(`the line is not one complete JSON object: ${messageOf(cause)}`, cause)
  }
}

function parseEntry(text: string): Entry {
  // Parsing a large document would take over ten times its size in memory.
  if (text.length > VALUE_BYTES_MAX && hasManyMembers(text))
    throw new CordilleraError('VALUE_TOO_LARGE', {
      detail: `this is a document of over ${VALUE_BYTES_MAX} bytes, and not an entry with "key" and "value"`,
    })
  // The lines of an HTTP scan have a version, but every write gets a new one.
  const { key, value, expiresAt, encoding, keyEncoding, valueEncoding, version: _, ...others } = parseObject(text)
  const [other] = Object.keys(others)
  if (other !== undefined) refuseEtcdJson(others)
  if (other === undefined && Array.isArray(key))
    throw badRequest('write a tuple inside a string, as in "key":"[\\"ada\\", 17]", with "keyEncoding":"tuple"')
  if (other !== undefined || typeof key !== 'string' || typeof value !== 'string') {
    const fault = other === undefined ? '"key" and "value" must be strings' : `unknown field ${quoted(other)}`
    // --key-field would store the key or the value without decoding it.
    if ([encoding, keyEncoding, valueEncoding].some(isBase64Name))
      throw badRequest(`${fault}; an entry has "key", "value" and their encodings, as --help shows`)
    throw badRequest(`${fault}; to import plain documents, name their key with --key-field${wrapperHint(others)}`)
  }
  // jq writes null for a field that its input lacks.
  if (encoding != null && (keyEncoding ?? valueEncoding) != null)
    throw badRequest('"encoding" is for both key and value, so leave out "keyEncoding" and "valueEncoding"')
  const both = checkedEncoding('encoding', encoding)
  const isTuple = keyEncoding === 'tuple'
  return {
    key: isTuple ? tupleAsBase64url(key) : key,
    value,
    expiresAt: expiresAt == null ? undefined : checkedExpiry(expiresAt),
    keyEncoding: isTuple ? 'base64url' : (both ?? checkedEncoding('keyEncoding', keyEncoding)),
    valueEncoding: both ?? checkedEncoding('valueEncoding', valueEncoding),
  }
}

function isBase64Name(encoding: unknown): boolean {
  return encoding === 'base64' || encoding === 'base64url'
}

/** Recognizes the output of `etcdctl get -w json`, and each of its `kvs`. */
function refuseEtcdJson(object: Record<string, unknown>): void {
  const entry: unknown = Array.isArray(object.kvs) ? object.kvs[0] : object
  if (typeof entry !== 'object' || entry === null || !('create_revision' in entry && 'mod_revision' in entry)) return
  throw badRequest(
    'this is JSON from etcd, whose keys and values are base64; copy them with "cordillera etcd import", or write each of "kvs" as {"key":…,"value":…,"encoding":"base64url"}',
  )
}

function checkedEncoding(name: string, encoding: unknown): 'base64url' | undefined {
  if (encoding == null) return undefined
  if (encoding === 'base64url') return encoding
  throw badRequest(`"${name}" must be "base64url"${name === 'keyEncoding' ? ' or "tuple"' : ''}, or be left out`)
}

function tupleAsBase64url(text: string): string {
  const key = tryReadKey(text, 'tuple')
  if (key === undefined) throw badEncoding(KEY_SYNTAX_RULES.tuple)
  return Buffer.from(key, 'latin1').toString('base64url')
}

function checkedExpiry(ms: unknown): number {
  refuseSeconds('"expiresAt"', ms)
  if (typeof ms === 'number' && Number.isInteger(ms) && ms >= 1 && ms <= EXPIRES_AT_MS_MAX) return ms
  throw badRequest(`"expiresAt" must be whole milliseconds since 1970, from 1 to ${EXPIRES_AT_MS_MAX}`)
}

function keyOfDocument(text: string, field: string): string {
  const document = parseObject(text)
  if (field === 'key' || !Object.hasOwn(document, field)) refuseEtcdJson(document)
  if (!Object.hasOwn(document, field)) {
    const some = Object.keys(document).slice(0, 10).map(quoted).join(', ')
    throw badRequest(
      `the document has no field ${quoted(field)}${some && `; its fields include ${some}`}${wrapperHint(document)}`,
    )
  }
  const key = unwrapMongoId(document[field])
  // The empty key is valid, but in a document it means that the id is missing.
  if (key === '') throw new CordilleraError('KEY_EMPTY', { detail: `the field ${quoted(field)} is empty` })
  if (typeof key === 'string' || Number.isSafeInteger(key)) return String(key)
  // Parsing rounds a 64-bit id, which would give several documents the same key.
  if (typeof key === 'number') return JSON.parse(quoteNumbers(text))[field]
  throw badRequest(
    `the field ${quoted(field)} must be a string, a number or {"$oid":"…"}; for other keys, write lines with "key" and "value", as --help shows`,
  )
}

/** Many APIs and tools wrap their list of documents, as in `{"users":[…]}`. */
function wrapperHint(object: Record<string, unknown>): string {
  const list = Object.entries(object).find(([, member]) => Array.isArray(member) && member[0]?.constructor === Object)
  return list === undefined ? '' : `; if ${quoted(list[0])} holds the documents, import only that array`
}

/** True if one object directly follows another, which no single value can contain. */
export function hasAdjacentObjects(json: string): boolean {
  return !matchesOutsideStrings(json, /\\.|"|\}\s*\{/g).next().done
}

function unwrapMongoId(id: unknown): unknown {
  const fields = typeof id === 'object' && id !== null ? Object.entries(id) : []
  if (fields.length !== 1) return id
  const [type, text] = fields[0]!
  return MONGO_ID_TYPES.includes(type) && typeof text === 'string' ? text : id
}

/** Turns each number of valid JSON into a string with the same digits. */
function quoteNumbers(json: string): string {
  return replaceOutsideStrings(json, /\\.|"|-?\d[\d.eE+-]*/g, (number) => `"${number}"`)
}

function withoutWhiteSpace(json: string): string {
  return replaceOutsideStrings(json, /\\.|"|[ \t\r\n]+/g, () => '')
}

function hasManyMembers(json: string): boolean {
  let count = 0
  for (const _ of matchesOutsideStrings(json, /\\.|"|[[{,]/g)) if (++count > ENTRY_MEMBERS_MAX) return true
  return false
}

function replaceOutsideStrings(json: string, tokens: RegExp, replace: (token: string) => string): string {
  let result = ''
  let copied = 0
  for (const { 0: token, index } of matchesOutsideStrings(json, tokens)) {
    result += json.slice(copied, index) + replace(token)
    copied = index + token.length
  }
  return result + json.slice(copied)
}

/** `tokens` must also match escapes and quotes. A pattern for whole strings would overflow the stack. */
function* matchesOutsideStrings(json: string, tokens: RegExp): Generator<RegExpExecArray> {
  let isInString = false
  for (let match = tokens.exec(json); match !== null; match = tokens.exec(json)) {
    if (match[0] === '"') isInString = !isInString
    else if (!isInString) yield match
  }
}

function putOf(entry: Entry): Put {
  checkField(entry, 'key', KEY_BYTES_MAX)
  checkField(entry, 'value', VALUE_BYTES_MAX)
  const { expiresAt, keyEncoding, valueEncoding } = entry
  const key = Buffer.from(entry.key, keyEncoding)
  let json = (keyEncoding ?? valueEncoding) ? undefined : JSON.stringify({ op: 'put', ...entry })
  // An operation has one encoding for both fields. Also, escapes can make a large text six times
  // longer, which the server would refuse.
  if (json === undefined || json.length > VALUE_BYTES_MAX / 2) {
    const value = valueEncoding ? entry.value : Buffer.from(entry.value).toString('base64url')
    json = JSON.stringify({ op: 'put', key: key.toString('base64url'), value, expiresAt, encoding: 'base64url' })
  }
  return { key: key.toString('latin1'), json }
}

function checkField(entry: Entry, name: 'key' | 'value', bytesMax: number): void {
  const text = entry[name]
  const encoding = entry[`${name}Encoding`]
  if (encoding === undefined) {
    if (!text.isWellFormed()) throw badEncoding(`the ${name} has a lone surrogate, which UTF-8 cannot hold`)
  } else {
    const digits = text.length % 4 === 0 ? text.replace(/={1,2}$/, '') : text
    if (Buffer.from(digits, 'base64url').toString('base64url') !== digits) {
      const hint = /[+/]/.test(text) ? '; in standard base64, replace "+" with "-", and "/" with "_"' : ''
      throw badEncoding(`the ${name} is not valid base64url${hint}`)
    }
  }
  const bytes = Buffer.byteLength(text, encoding)
  if (bytes <= bytesMax) return
  const detail = `a ${name} can have at most ${bytesMax} bytes, not ${bytes}`
  throw new CordilleraError(name === 'key' ? 'KEY_TOO_LARGE' : 'VALUE_TOO_LARGE', { detail })
}

function quoted(name: string): string {
  return JSON.stringify(name.slice(0, 60))
}

function badEncoding(detail: string): CordilleraError {
  return new CordilleraError('BAD_ENCODING', { detail })
}
