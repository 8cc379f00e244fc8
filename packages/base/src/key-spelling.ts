/**
 * The one spelling of keys that people read and type, in commands and in the console. It is the
 * key's text, with `\xNN` for each byte that cannot be seen, and for the backslash itself.
 */
import { HIDDEN_CHARACTER, replaceHidden } from './hidden-characters.js'
import type { Key } from './key.js'

/** Also the backslash, a space at either end, and U+FFFD, which the commands refuse. */
const ESCAPED_IN_TEXT = new RegExp(String.raw`${HIDDEN_CHARACTER.source}|[\\\ufffd]|^ | $`, 'gu')
const ESCAPED_IN_BYTES = /[^ -~]|\\|^ | $/g

/** If the key is not UTF-8, all bytes beyond ASCII are escaped. {@link tryParseKey} reverses it. */
export function showKey(key: Key): string {
  const text = tryUtf8Text(key)
  if (text === undefined) return key.replace(ESCAPED_IN_BYTES, escapeBytes)
  return replaceHidden(text, ESCAPED_IN_TEXT, (char) => escapeBytes(utf8KeyOf(char)))
}

/** Spells a key within a message. A debug bundle hides it only up to the next quote. */
export function quoteKey(key: Key): string {
  return `"${showKey(key).replaceAll('"', escapeBytes)}"`
}

/** Like `keyToText`, but it also works in a browser. */
export function tryUtf8Text(bytes: Key): string | undefined {
  try {
    return decodeURIComponent(bytes.replace(/[^ -$&-~]/g, (byte) => `%${hexOf(byte)}`))
  } catch {
    return undefined
  }
}

/** Returns undefined if a backslash is not followed by `x` and two hex digits. */
export function tryParseKey(text: string): Key | undefined {
  if (/\\(?!x[\da-fA-F]{2})/.test(text)) return undefined
  return utf8KeyOf(text).replace(/\\x(..)/g, (_, hex) => String.fromCharCode(Number.parseInt(hex, 16)))
}

/** True if the text has something that {@link tryParseKey} would read as an escape. */
export function hasKeyEscape(text: string): boolean {
  return /\\x[\da-fA-F]{2}/.test(text)
}

function hexOf(byte: string): string {
  return byte.charCodeAt(0).toString(16).padStart(2, '0')
}

function escapeBytes(bytes: string): string {
  return Array.from(bytes, (byte) => `\\x${hexOf(byte)}`).join('')
}

/** Like `keyFromText`, but it also works in a browser. */
export function utf8KeyOf(text: string): Key {
  return Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join('')
}
