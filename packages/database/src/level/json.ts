import { types } from 'node:util'
import { badRequest } from '@cordillera/base'
import { AbstractLevel } from 'abstract-level'
import { refusePromise } from './lossy-input.js'
import { refuseOversized } from './oversized-data.js'

/** Level's encoding `json`. An application's own may have that name too, and keep more than JSON does. */
export const LEVEL_JSON: object = new AbstractLevel({ encodings: { utf8: true } }).valueEncoding('json')

/** Unlike `Object.hasOwn`, V8 optimizes this away in a `for … in` loop. */
const isOwn = Object.prototype.hasOwnProperty
/** The levels of nesting that a value may have. More could overflow the stack. */
const DEPTH_MAX = 2_000

/** The state of a pass over one value. */
interface Walk {
  readonly ancestors: object[]
  /** The text has at least this size. */
  bytesMin: number
}

/**
 * Returns a copy of `value` with the same JSON text. Throws `VALUE_TOO_LARGE` before that text can
 * fill the memory. Throws `BAD_REQUEST` for a cycle, for deep nesting, and for a promise, which would
 * become `{}`. The copy holds the result of each getter and `toJSON`, so that they run only once.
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
  const copy = Array.isArray(value) ? prepareArray(value, walk) : prepareObject(value, walk)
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

function prepareObject(object: object, walk: Walk): object {
  const isPlain = Object.getPrototypeOf(object) === Object.prototype
  if (!isPlain && (types.isBoxedPrimitive(object) || JSON.isRawJSON(object))) return object
  refusePromise(object, 'json')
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

function count(walk: Walk, bytes: number): void {
  walk.bytesMin += bytes
  refuseOversized(walk.bytesMin)
}
