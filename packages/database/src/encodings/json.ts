import { types } from 'node:util'
import { badRequest } from '@cordillera/base'
import { AbstractLevel } from 'abstract-level'
import { refusePromise, typeOf } from './lossy-input.js'
import { refuseOversized } from './oversized-data.js'

/** Level's encoding `json`. An application's own may have that name too, and keep more than JSON does. */
export const LEVEL_JSON: { readonly decode: unknown } = new AbstractLevel({ encodings: { utf8: true } }).valueEncoding(
  'json',
)

/** Unlike `Object.hasOwn`, V8 optimizes this away in a `for … in` loop. */
const isOwn = Object.prototype.hasOwnProperty
/** The levels of nesting that a value may have. More could overflow the stack. */
const DEPTH_MAX = 2_000
/** JSON writes a typed array as an object. From this index on, a member is at least `"100000":0,`. */
const LONG_INDEX = 100_000
const LONG_MEMBER_BYTES = 11
/** An error shows at most this much of a member's name. */
const SHOWN_NAME_CHARS_MAX = 100

/** The advice for the common types whose contents JSON drops. */
const ADVICE = new Map([
  ['Map', 'convert it with Object.fromEntries(), or choose the valueEncoding "msgpack"'],
  ['Error', 'convert it to plain data, such as its message and code'],
  ['Set', 'convert it to an array, or choose the valueEncoding "msgpack"'],
  ...['ArrayBuffer', 'SharedArrayBuffer', 'DataView'].map(
    (type) => [type, 'convert it to base64, or to a Buffer in the valueEncoding "msgpack"'] as const,
  ),
])

/** The state of a pass over one value. */
interface Walk {
  readonly ancestors: object[]
  /** The text has at least this size. */
  bytesMin: number
}

/**
 * Returns a copy of `value` with the same JSON text. Throws `VALUE_TOO_LARGE` before that text can
 * fill the memory. Throws `BAD_REQUEST` for a cycle, for deep nesting, and for an object such as a
 * promise or a `Set`, which would become `{}`. The copy holds the result of each getter and `toJSON`,
 * so that they run only once.
 */
export function prepareJson(value: unknown): unknown {
  return prepare(value, '', { ancestors: [], bytesMin: 0 })
}

function prepare(member: unknown, name: string | number, walk: Walk): unknown {
  if (typeof member === 'string') count(walk, member.length)
  if (typeof member !== 'object' || member === null) return member
  // The `toJSON` of a `Buffer` would make an array of its bytes.
  if (ArrayBuffer.isView(member)) refuseOversized((member as Uint8Array).length)
  const { toJSON } = member as { toJSON?: unknown }
  const value: unknown = typeof toJSON === 'function' ? toJSON.call(member, String(name)) : member
  if (typeof value !== 'object' || value === null) return prepare(value, name, walk)
  const { ancestors } = walk
  // `JSON.stringify` may repeat a cycle's text until the memory is full, before it notices the cycle.
  if (ancestors.includes(value)) throw badRequest('json cannot store a circular structure; remove the cycle')
  if (ancestors.length === DEPTH_MAX) throw badRequest(`json cannot store more than ${DEPTH_MAX} levels of nesting`)
  ancestors.push(value)
  const copy = Array.isArray(value) ? prepareArray(value, walk) : prepareObject(value, name, walk)
  ancestors.pop()
  return copy
}

function prepareArray(array: unknown[], walk: Walk): unknown[] {
  const { length } = array
  // Each member has at least a digit and a comma.
  count(walk, 1 + 2 * length)
  const copy = new Array<unknown>(length)
  for (let i = 0; i < length; i++) copy[i] = prepare(array[i], i, walk)
  return copy
}

function prepareObject(object: object, place: string | number, walk: Walk): object {
  const isPlain = Object.getPrototypeOf(object) === Object.prototype
  if (!isPlain && (types.isBoxedPrimitive(object) || JSON.isRawJSON(object))) return object
  refusePromise(object, 'json')
  if (!isPlain) checkInstance(object, place, walk)
  count(walk, 1)
  const copy: Record<string, unknown> = { ...object }
  for (const name in copy) {
    if (!isOwn.call(copy, name)) continue
    let member = copy[name]
    if (typeof member === 'object') member = copy[name] = prepare(member, name, walk)
    else if (typeof member === 'string') count(walk, member.length)
    // A name has two quotes and a colon. JSON leaves out the other types.
    if (member !== undefined && typeof member !== 'function' && typeof member !== 'symbol') count(walk, name.length + 3)
  }
  // JSON leaves it out, and does not convert the result of a `toJSON` again.
  if (typeof copy.toJSON === 'function') copy.toJSON = undefined
  return copy
}

/** Refuses an object whose contents JSON cannot see, and a typed array whose copy would be huge. */
function checkInstance(object: object, place: string | number, walk: Walk): void {
  const type = typeOf(object)
  if (type === 'Object') return
  if (types.isTypedArray(object)) {
    refuseOversized(walk.bytesMin + (object.length - LONG_INDEX) * LONG_MEMBER_BYTES)
    return
  }
  // An application's class may have a type name too, and keep its data in ordinary fields.
  if (!ADVICE.has(type) && Object.keys(object).length > 0) return
  const where =
    typeof place === 'string' && place !== '' ? ` in ${JSON.stringify(place.slice(0, SHOWN_NAME_CHARS_MAX))}` : ''
  throw badRequest(
    `json would lose the contents of the ${type}${where}; ${ADVICE.get(type) ?? 'convert it to plain data'}`,
  )
}

function count(walk: Walk, bytes: number): void {
  walk.bytesMin += bytes
  refuseOversized(walk.bytesMin)
}
