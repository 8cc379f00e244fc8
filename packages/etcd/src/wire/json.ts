import { Buffer } from 'node:buffer'
import { asBuffer } from '@cordillera/base'
import type { CountBytes } from '../call.js'
import { etcdError } from '../errors.js'
import {
  DEPTH_MAX,
  FIELD_BYTES,
  FIELDS_MAX,
  type Field,
  type Fields,
  isOmitted,
  type MessageType,
  malformed,
  setField,
} from './message-type.js'

/** Prepares a message for `JSON.stringify`, by https://protobuf.dev/programming-guides/json/. */
export function toJson(type: MessageType, message: object): object {
  const json: Fields = {}
  for (const field of type.fields) {
    const value = (message as Fields)[field.property]
    if (isOmitted(field, value)) continue
    json[field.name] = field.isRepeated
      ? (value as unknown[]).map((item) => valueToJson(field, item))
      : valueToJson(field, value)
  }
  return json
}

function valueToJson({ kind, type, names }: Field, value: unknown): unknown {
  if (kind === 'message') return toJson(type(), value as Fields)
  if (kind === 'bytes') return asBuffer(value as Uint8Array).toString('base64')
  if (names !== undefined) return Object.keys(names).find((name) => names[name] === value) ?? value
  return kind === 'bool' ? value : String(value)
}

/**
 * Parses the requests that follow each other in a body, and reserves their memory. Throws
 * INVALID_ARGUMENT, also for an unknown member.
 */
export function parseRequests<Message>(type: MessageType<Message>, body: Uint8Array, count: CountBytes): Message[] {
  const { list, fieldCount } = toList(new TextDecoder().decode(body))
  count(fieldCount * FIELD_BYTES)
  let parsed: unknown[]
  try {
    parsed = JSON.parse(list)
  } catch {
    throw malformed('the body is not JSON')
  }
  return parsed.map((json) => fromJson(type, json) as Message)
}

/**
 * Rewrites a sequence of JSON objects as one array, and checks the limits before anything is built.
 * It also quotes long integers, because `JSON.parse` would round a lease id.
 */
function toList(text: string): { list: string; fieldCount: number } {
  const tokens = /["{}[\],]|[-\d][-+.\deE]*/g
  let list = ''
  let copied = 0
  let depth = 0
  let tokenCount = 0
  for (let match = tokens.exec(text); match !== null; match = tokens.exec(text)) {
    const [token] = match
    let replacement = token
    if (token === '"') tokens.lastIndex = endOfString(text, tokens.lastIndex)
    else if (token === '}' || token === ']') depth--
    else if (token === '{' || token === '[') replacement = depth++ === 0 && tokenCount > 0 ? `,${token}` : token
    else if (/^-?\d{16,20}$/.test(token)) replacement = `"${token}"`
    if (depth > DEPTH_MAX) throw malformed('it is nested too deeply')
    if (++tokenCount > TOKENS_PER_FIELD * FIELDS_MAX) throw etcdError('requestTooLarge')
    if (replacement === token) continue
    list += text.slice(copied, match.index) + replacement
    copied = tokens.lastIndex
  }
  return { list: `[${list}${text.slice(copied)}]`, fieldCount: Math.ceil(tokenCount / TOKENS_PER_FIELD) }
}

/** A name, a value and a comma. */
const TOKENS_PER_FIELD = 3

function endOfString(text: string, start: number): number {
  let at = start
  while (at < text.length && text[at] !== '"') at += text[at] === '\\' ? 2 : 1
  return at + 1
}

function fromJson(type: MessageType, json: unknown): Fields {
  if (typeof json !== 'object' || json === null || Array.isArray(json)) throw malformed('it must be a JSON object')
  const message = { ...(type.empty as Fields) }
  for (const [name, value] of Object.entries(json)) {
    if (value === null) continue
    const field = type.fields.find((field) => field.name === name || field.property === name)
    if (field === undefined) throw malformed(`the member ${JSON.stringify(name.slice(0, 100))} is not supported`)
    if (field.isRepeated && !Array.isArray(value)) throw malformed(`${name} must be a list`)
    for (const item of field.isRepeated ? value : [value]) setField(type, message, field, valueFromJson(field, item))
  }
  return message
}

function valueFromJson({ kind, type, name, names }: Field, json: unknown): unknown {
  switch (kind) {
    case 'message':
      return fromJson(type(), json)
    case 'bool':
      if (typeof json === 'boolean') return json
      throw malformed(`${name} must be true or false`)
    case 'string':
      if (typeof json === 'string') return json
      throw malformed(`${name} must be a string`)
    case 'bytes':
      if (typeof json === 'string' && isBase64(json)) return Buffer.from(json, 'base64')
      throw malformed(`${name} must be base64 with padding`)
    default: {
      if (names !== undefined && typeof json === 'string' && Object.hasOwn(names, json)) return names[json]
      const isInteger = typeof json === 'string' ? /^-?\d{1,20}$/.test(json) : Number.isSafeInteger(json)
      const integer = isInteger ? BigInt(json as string | number) : undefined
      if (integer === undefined || integer !== (kind === 'uint64' ? BigInt.asUintN : BigInt.asIntN)(64, integer)) {
        throw malformed(`${name} must be ${names ? `one of ${Object.keys(names).join(', ')}` : 'a 64-bit integer'}`)
      }
      return kind === 'number' ? Number(integer) : integer
    }
  }
}

/** `Buffer.from` would skip bad characters. Line breaks are fine, since `base64` prints them. */
function isBase64(text: string): boolean {
  const joined = text.replace(/[\r\n]+/g, '')
  return joined.length % 4 === 0 && /^[\w+/-]*={0,2}$/.test(joined)
}
