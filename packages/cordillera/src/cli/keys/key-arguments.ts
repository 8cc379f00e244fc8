import {
  CordilleraError,
  KEY_ESCAPE_RULE,
  type Key,
  keyFromText,
  keyToText,
  showKey,
  tryParseKey,
} from '@cordillera/base'

type Flag = string | boolean | undefined

/** Reads a key or prefix of the command line. Throws BAD_ENCODING for a bad escape. */
export function parseKey(text: string): Key {
  // Node.js puts this character in place of the bytes of an argument that are not UTF-8.
  if (text.includes('\ufffd')) {
    const detail = `cannot read '${text}': write bytes that are not UTF-8 as escapes such as \\xff`
    throw new CordilleraError('BAD_ENCODING', { detail })
  }
  const key = tryParseKey(text)
  if (key !== undefined) return key
  throw new CordilleraError('BAD_ENCODING', { detail: `cannot read '${text}': ${KEY_ESCAPE_RULE}` })
}

/**
 * Turns the keys of one request into strings for the HTTP API: text if all of them are UTF-8, and
 * base64url otherwise. If the user has named an `encoding`, they are passed on as they are.
 */
export function keysForApi(
  texts: readonly Flag[],
  encoding: Flag,
): { keys: (string | undefined)[]; encoding: string | undefined } {
  const given = texts.map((text) => text?.toString())
  if (encoding !== undefined) return { keys: given, encoding: String(encoding) }
  const keys = given.map((text) => text && parseKey(text))
  if (keys.every((key) => keyToText(key ?? '') !== undefined))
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
