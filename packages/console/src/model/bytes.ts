import { replaceHidden, showKey } from '@cordillera/base'

/** Keys and values are byte strings here, as in the engine: each character is one byte. */
export type Bytes = string

const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
const encoder = new TextEncoder()

/** Characters that are invisible, or that reorder their neighbours, apart from tabs and line ends. */
const HIDDEN = /(?![\t\n]|\r\n)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu

export function toArray(bytes: Bytes): Uint8Array<ArrayBuffer> {
  const array = new Uint8Array(bytes.length)
  for (let i = 0; i < bytes.length; i++) array[i] = bytes.charCodeAt(i)
  return array
}

export function fromArray(array: Uint8Array): Bytes {
  let bytes = ''
  for (let i = 0; i < array.length; i += 8_192) bytes += String.fromCharCode(...array.subarray(i, i + 8_192))
  return bytes
}

export const fromText = (text: string): Bytes => (/^[ -~]*$/.test(text) ? text : fromArray(encoder.encode(text)))

/** Returns undefined if the bytes are not UTF-8. */
export function tryText(bytes: Bytes): string | undefined {
  try {
    return decoder.decode(toArray(bytes))
  } catch {
    return undefined
  }
}

export const toBase64url = (bytes: Bytes): string =>
  btoa(bytes).replace(/=/g, '').replace(/\+/g, '-').replace(/\//g, '_')
export const fromBase64url = (text: string): Bytes => atob(text.replace(/-/g, '+').replace(/_/g, '/'))

const hexOf = (byte: string): string => byte.charCodeAt(0).toString(16).padStart(2, '0')
const byteOf = (hex: string): Bytes => String.fromCharCode(Number.parseInt(hex, 16))
const escaped = (bytes: Bytes): string => Array.from(bytes, (byte) => `\\x${hexOf(byte)}`).join('')

export const toHex = (bytes: Bytes): string => Array.from(bytes, hexOf).join(' ')

/** Ignores white space. Returns undefined for anything but pairs of hex digits. */
export function tryFromHex(text: string): Bytes | undefined {
  const digits = text.replace(/\s/g, '')
  return digits.length % 2 === 0 && !/[^\da-f]/i.test(digits) ? digits.replace(/../g, byteOf) : undefined
}

/** Escapes hidden characters, except for tabs and the line ends LF and CRLF. */
export const showText = (text: string): string =>
  piecesOf(text)
    .map(({ shown }) => shown.replaceAll('\r\n', '\n'))
    .join('')

/** A part of what the page shows of a value. */
export interface Piece {
  readonly shown: string
  /** The text for the clipboard, if it differs from the text that is shown. */
  readonly copied?: string
}

/** Cuts a text into visible parts and the escapes of the hidden characters between them. */
export function piecesOf(text: string): Piece[] {
  // Each hidden character turns into as many NULs as it is long, and NUL is hidden itself.
  const masked = replaceHidden(text, HIDDEN, (char) => '\0'.repeat(char.length))
  return Array.from(masked.matchAll(/\0+|[^\0]+/g), ({ 0: run, index }) => {
    const part = text.slice(index, index + run.length)
    return run.startsWith('\0') ? { shown: escaped(fromText(part)), copied: part } : { shown: part }
  })
}

/** Returns undefined if the value is not UTF-8, or has a control character that cannot be typed. */
export function tryEditableText(value: Bytes): string | undefined {
  const text = tryText(value)
  return text === undefined || /[^\P{Cc}\r\n\t]/u.test(text) ? undefined : text
}

/** The first key after all keys with this prefix, or undefined if no such key exists. */
export function prefixEnd(prefix: Bytes): Bytes | undefined {
  const kept = prefix.replace(/\xff+$/, '')
  return kept === '' ? undefined : kept.slice(0, -1) + String.fromCharCode(kept.charCodeAt(kept.length - 1) + 1)
}

/** Sixteen bytes per line: the offset, the bytes in hex, and the printable ones as text. */
export function hexDump(bytes: Bytes): Piece[] {
  const pieces: Piece[] = []
  for (let at = 0; at < bytes.length; at += 16) {
    const line = bytes.slice(at, at + 16)
    const hex = toHex(line)
    // Pasted into the editor, the margins could pass for more bytes.
    pieces.push(
      { shown: `${at.toString(16).padStart(6, '0')}  `, copied: '' },
      { shown: hex },
      { shown: `${' '.repeat(49 - hex.length)}${line.replace(/[^ -~]/g, '·')}\n`, copied: '\n' },
    )
  }
  return pieces
}

/** Quotes a word for a POSIX shell. */
export const shellWord = (word: string): string =>
  /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`

/** A key as a word of the command line. A leading dash is escaped, or it would begin an option. */
export const shellKey = (key: Bytes): string => shellWord(showKey(key).replace(/^-/, escaped))

export interface JsonToken {
  readonly kind: 'name' | 'string' | 'literal' | 'punctuation'
  readonly text: string
}

const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"(?:\s*:)?|\{\s*\}|\[\s*\]|[{}[\],]|[^\s{}[\],]+/g
/** Without a limit, the spaces of deeply nested JSON would grow with the square of its size. */
const INDENT_MAX = 32

/**
 * Indents an object or array, or returns undefined for any other text. It keeps each token as it is
 * written, because parsing would round large numbers.
 */
export function tryIndentJson(json: string): JsonToken[] | undefined {
  try {
    if (!/^\s*[{[]/.test(json)) return undefined
    JSON.parse(json)
  } catch {
    return undefined
  }
  let depth = 0
  const newLine = (): string => `\n${'  '.repeat(Math.min(depth, INDENT_MAX))}`
  return Array.from(json.matchAll(JSON_TOKEN), ([text]): JsonToken => {
    if (text.endsWith(':')) return { kind: 'name', text: `${text} ` }
    if (text.startsWith('"')) return { kind: 'string', text }
    if (text === '{' || text === '[') depth++
    else if (text === '}' || text === ']') depth--
    else if (text !== ',') return { kind: 'literal', text }
    return { kind: 'punctuation', text: text === '}' || text === ']' ? newLine() + text : text + newLine() }
  })
}
