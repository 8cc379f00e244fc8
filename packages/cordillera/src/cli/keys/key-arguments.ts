import {
  CordilleraError,
  hasKeyEscape,
  KEY_SYNTAX_RULES,
  type Key,
  keyFromText,
  keyToText,
  showKey,
  tryReadKey,
} from '@cordillera/base'
import { Option } from 'commander'

type Flag = string | boolean | undefined
/** The flags that say how the keys of a command are written. */
type KeyFlags = Readonly<Partial<Record<'encoding' | 'tuple', Flag>>>

interface ApiKeys {
  readonly keys: (string | undefined)[]
  readonly encoding: string | undefined
}

export function tupleOption(): Option {
  return new Option('--tuple', `keys are tuples, such as '!orders! ["ada", 17]'`).conflicts('encoding')
}

/** Reads a key or prefix of the command line. Throws BAD_ENCODING if it breaks its syntax. */
export function parseKey(text: string, { tuple }: KeyFlags): Key {
  const refusal = (rule: string) => new CordilleraError('BAD_ENCODING', { detail: `cannot read '${text}': ${rule}` })
  // Node.js puts this character in place of the bytes of an argument that are not UTF-8.
  if (text.includes('\ufffd'))
    throw refusal(`write bytes that are not UTF-8 as ${tuple ? '{"hex": "ff"}' : 'escapes such as \\xff'}`)
  const syntax = tuple ? 'tuple' : 'escaped'
  const key = tryReadKey(text, syntax)
  if (key === undefined) throw refusal(KEY_SYNTAX_RULES[syntax])
  // In a script, "[$TENANT]" with an unset variable must not select the whole keyspace.
  if (key === '' && text !== '') throw refusal('a tuple without a sublevel needs at least one part')
  return key
}

/**
 * Turns the keys of one request into strings for the HTTP API: text if all of them are UTF-8, and
 * base64url otherwise. If the user has named an `encoding`, they are passed on as they are.
 */
export function keysForApi(texts: readonly Flag[], flags: KeyFlags): ApiKeys {
  return encodeKeys(texts, flags, (key) => keyToText(key) !== undefined)
}

/** Like {@link keysForApi}, for the admin API, which refuses text that looks like an escape. */
export function keysForAdminApi(texts: readonly Flag[], flags: KeyFlags): ApiKeys {
  return encodeKeys(texts, flags, (key) => keyToText(key) !== undefined && !hasKeyEscape(key))
}

function encodeKeys(texts: readonly Flag[], flags: KeyFlags, isText: (key: Key) => boolean): ApiKeys {
  const given = texts.map((text) => text?.toString())
  if (flags.encoding !== undefined) return { keys: given, encoding: String(flags.encoding) }
  const keys = given.map((text) => text && parseKey(text, flags))
  if (keys.every((key) => isText(key ?? '')))
    return { keys: keys.map((key) => key && keyToText(key)), encoding: undefined }
  return { keys: keys.map((key) => key && Buffer.from(key, 'latin1').toString('base64url')), encoding: 'base64url' }
}

/** The bytes of a key or value in an answer of the HTTP API, which is text unless it has an `encoding`. */
export function bytesFromApi(text: string, encoding: string | undefined): Key {
  return encoding === undefined ? keyFromText(text) : Buffer.from(text, encoding as BufferEncoding).toString('latin1')
}

/** Spells a key from an answer of the HTTP API as {@link parseKey} reads it. */
export function showApiKey(text: string, encoding: string | undefined): string {
  return showKey(bytesFromApi(text, encoding))
}

/** A value that is UTF-8 stays as it is. Any other value is spelled like a key, up to `bytesMax`. */
export function showApiValue(text: string, encoding: string | undefined, bytesMax?: number): string {
  if (encoding === undefined) return text
  const bytes = bytesFromApi(text, encoding)
  return keyToText(bytes) ?? showKey(bytes.slice(0, bytesMax))
}
