// Level's encodings accept anything, and store whatever `String()` or `JSON.stringify()` makes of
// it. These checks refuse the input that would be lost that way.
import { types } from 'node:util'
import { badRequest, isPromise } from '@cordillera/base'

/** The result of `String()` for an object that has no text of its own. */
const TAG_ONLY = /^\[object .*\]$/

/** Throws `BAD_REQUEST` for a promise, which no encoding can wait for. */
export function refusePromise(data: unknown, encoding: string): void {
  if (typeof data === 'object' && isPromise(data))
    throw badRequest(`the encoding "${encoding}" cannot store a promise; await it first`)
}

/** Returns a name such as `Map`. Unlike `instanceof`, this also works with the classes of Jest's tests. */
export function typeOf(value: object): string {
  return Object.prototype.toString.call(value).slice('[object '.length, -1)
}

/**
 * Returns `String(data)`. Throws `BAD_REQUEST` if that would lose the data, so that different keys
 * would become one. Numbers, objects with a text such as a `URL`, and arrays of those pass.
 */
export function textOf(data: unknown, encoding: string): string {
  if (typeof data === 'function' || typeof data === 'symbol')
    throw badRequest(`the encoding "${encoding}" cannot store a ${typeof data}; pass a string or bytes`)
  if (typeof data !== 'object' || data === null) return String(data)
  refusePromise(data, encoding)
  if (Array.isArray(data)) return Array.from(data, (member) => textOfMember(member, encoding)).join()
  // Its text has no milliseconds, and depends on the time zone.
  if (types.isDate(data))
    throw badRequest(
      `the encoding "${encoding}" cannot store a Date; pass its toISOString(), or choose the valueEncoding "msgpack"`,
    )
  if (types.isMap(data) || types.isSet(data))
    throw badRequest(`the encoding "${encoding}" cannot store a Map or a Set; choose the valueEncoding "msgpack"`)
  const text = typeof data.toString === 'function' ? String(data) : undefined
  if (text === undefined || TAG_ONLY.test(text)) throw needsEncoding('an object', encoding)
  return text
}

/** The text of an array separates its members only with commas, and leaves out the unset ones. */
function textOfMember(member: unknown, encoding: string): string {
  const isLost = member === undefined || member === null || Array.isArray(member) || ArrayBuffer.isView(member)
  const text = isLost ? undefined : textOf(member, encoding)
  if (text === undefined || text.includes(',')) throw needsEncoding('the members of this array', encoding)
  return text
}

function needsEncoding(what: string, encoding: string): Error {
  return badRequest(
    `the encoding "${encoding}" cannot store ${what}; choose the valueEncoding "json" or "msgpack", or the ` +
      'keyEncoding "json" or "tuple". A sublevel does not inherit the encodings of its parent',
  )
}

/** Throws `BAD_REQUEST` unless `bytes` hold all of `text`. Node.js drops what it cannot decode. */
export function refuseDroppedDigits(text: string, bytes: number, encoding: 'hex' | 'base64'): void {
  if (encoding === 'hex' ? text.length === bytes * 2 : hasBase64Digits(text, Math.ceil((bytes * 4) / 3))) return
  throw badRequest(`the text must be whole bytes in ${encoding}; for other text, choose the encoding "utf8"`)
}

/** Padding and line breaks are not digits. Only the rare text with line breaks needs a search. */
function hasBase64Digits(text: string, digits: number): boolean {
  const padding = text.endsWith('==') ? 2 : Number(text.endsWith('='))
  return text.length - padding === digits || text.replace(/(?<=\S)[=\s]+/g, '').length === digits
}
