/// <reference lib="es2024.string" />
import { Buffer } from 'node:buffer'
import {
  badRequest,
  MSGPACK_DEPTH_MAX,
  MSGPACK_MAP_TYPE,
  MSGPACK_SET_TYPE,
  readMsgpack,
  unpooledCopy,
} from '@cordillera/base'
import { addExtension, Packr } from 'msgpackr/index-no-eval'
import { typeOf } from './lossy-input.js'
import { refuseOversized } from './oversized-data.js'

/**
 * The encoding `'msgpack'`. Each value is standard MessagePack, and can be decoded by itself.
 * Objects are stored as maps, so a `Map` and a `Set` are extension types, whose data is an array of
 * their entries. Applications store these bytes, so the format must not change. See decision 0008.
 */
export const MSGPACK = { name: 'msgpack', format: 'buffer', encode, decode } as const

const ZERO_TIMESTAMP = Uint8Array.of(0xd6, 0xff, 0, 0, 0, 0)
/** msgpackr never shrinks its output buffer, so we replace the buffer after a larger value. */
const KEPT_BYTES_MAX = 1024 * 1024
/** An error shows at most this many steps of a path, because that of a cycle has hundreds. */
const SHOWN_STEPS_MAX = 16
const KEPT_CLASSES = new Set(['Array', 'Buffer', 'Date', 'Map', 'Set', 'Uint8Array'])

interface Convertible {
  toJSON(): unknown
}

/** The names and indexes that lead from a value to one of its members. */
type Path = (string | number)[]

/** The state of a pass over one value. */
interface Walk {
  readonly path: Path
  /** The packed value has at least this size. */
  bytesMin: number
}

/** A collection whose entries are packed already. msgpackr picks an extension by its class. */
class MsgpackCollection {
  readonly bytes: Uint8Array

  constructor(entries: unknown[]) {
    this.bytes = pack(entries)
  }
}
class MsgpackMap extends MsgpackCollection {}
class MsgpackSet extends MsgpackCollection {}

let packr: Packr | undefined

/** Extensions are global. These two match only our own classes, and the wire refuses them all. */
function createPackr(): Packr {
  const bytesOf = ({ bytes }: MsgpackCollection): Uint8Array => bytes
  addExtension({ Class: MsgpackMap, type: MSGPACK_MAP_TYPE, pack: bytesOf })
  addExtension({ Class: MsgpackSet, type: MSGPACK_SET_TYPE, pack: bytesOf })
  const packing = { useRecords: false, variableMapSize: true, moreTypes: true, useToJSON: false }
  return new Packr({ ...packing, mapsAsObjects: true, structuredClone: false })
}

function encode(value: unknown): Buffer {
  packr ??= createPackr()
  return pack(prepare(value, { path: [], bytesMin: 0 }, 0))
}

function pack(prepared: unknown): Buffer {
  const bytes = packr!.pack(prepared)
  if (bytes.length > KEPT_BYTES_MAX) packr!.useBuffer(Buffer.allocUnsafeSlow(8192))
  return bytes
}

/**
 * Returns a copy of `value` that msgpackr packs without loss, or throws `BAD_REQUEST`. It compares
 * tags instead of using `instanceof`, because Jest runs its tests with another set of classes.
 */
function prepare(value: unknown, walk: Walk, depth: number): unknown {
  const { path } = walk
  if (typeof value === 'string') count(walk, value.length)
  else if (typeof value === 'object' && ArrayBuffer.isView(value)) count(walk, value.byteLength)
  // msgpackr would write half of a surrogate pair as invalid UTF-8.
  if (typeof value === 'string') return value.toWellFormed()
  if (typeof value === 'function' || typeof value === 'symbol') throw cannotStore(`a ${typeof value}`, path)
  if (typeof value !== 'object' || value === null || Buffer.isBuffer(value)) return value
  if (depth >= MSGPACK_DEPTH_MAX)
    throw cannotStore(`a cycle, or more than ${MSGPACK_DEPTH_MAX} levels of nesting,`, path)
  if (hasCustomToJSON(value)) {
    const json = value.toJSON()
    // A result of the same class, such as that of `this.slice()`, is not converted again.
    if ((json as Partial<Convertible> | null)?.toJSON !== value.toJSON) return prepare(json, walk, depth + 1)
    return prepareObject(json as object, walk, depth)
  }
  return prepareObject(value, walk, depth)
}

function count(walk: Walk, bytes: number): void {
  walk.bytesMin += bytes
  refuseOversized(walk.bytesMin)
}

/** The `toJSON` of Temporal or of a type that we keep, be it built in or a polyfill, would lose that type. */
function hasCustomToJSON(value: object): value is Convertible {
  if (!('toJSON' in value) || typeof value.toJSON !== 'function') return false
  const type = typeOf(value)
  if (!KEPT_CLASSES.has(type) && !isTemporal(type)) return true
  let owner: object | null = value
  while (owner !== null && !Object.hasOwn(owner, 'toJSON')) owner = Object.getPrototypeOf(owner)
  if (owner === null || owner === value) return true
  return isTemporal(type) ? !Object.hasOwn(owner, Symbol.toStringTag) : !KEPT_CLASSES.has(owner.constructor.name)
}

function isTemporal(type: string): boolean {
  return type.startsWith('Temporal.')
}

function prepareObject(value: object, walk: Walk, depth: number): unknown {
  const { path } = walk
  const inner = (member: unknown, step: Path[number]) => {
    path.push(step)
    const prepared = prepare(member, walk, depth + 1)
    path.pop()
    return prepared
  }
  if (Array.isArray(value)) {
    count(walk, value.length)
    // `map` would call the constructor of a subclass.
    const members: unknown[] = []
    for (let index = 0; index < value.length; index++) members.push(inner(value[index], index))
    return members
  }
  const type = typeOf(value)
  if (type === 'Date') return packableDate(Number(value), path)
  if (type === 'Uint8Array') return new Uint8Array(value as Uint8Array)
  if (type === 'Set') {
    const members = Array.from(value as Set<unknown>, inner)
    if (new Set(members).size < members.length) throw cannotStore('two members that would become the same', path)
    return new MsgpackSet(members)
  }
  if (type === 'Map') {
    const entries = Array.from(value as Map<unknown, unknown>, ([key, member], index) => {
      const step = typeof key === 'string' || typeof key === 'number' ? key : index
      return [inner(key, step), inner(member, step)] as const
    })
    if (new Map(entries).size < entries.length) throw cannotStore('two keys that would become the same', path)
    return new MsgpackMap(entries)
  }
  if (isTemporal(type)) throw cannotStore(`a ${type}`, path, `store its toString(), and read that with ${type}.from()`)
  if (type !== 'Object') throw cannotStore(`an object of type ${type}`, path)
  const copy: Record<string, unknown> = {}
  for (const [name, member] of Object.entries(value)) {
    // It would be read back under another name.
    if (name === '__proto__') throw cannotStore('a property named __proto__', path)
    const stored = name.toWellFormed()
    if (stored !== name && (stored in value || stored in copy))
      throw cannotStore('two names that would become the same', path)
    copy[stored] = inner(member, name)
  }
  return copy
}

/** msgpackr would pack a date of another class as `{}`, so we let it create the copy. */
function packableDate(timeMs: number, path: Path): object {
  // msgpackr would write a timestamp of one byte, which the standard does not allow.
  if (Number.isNaN(timeMs)) throw cannotStore('an invalid Date', path)
  const date = packr!.unpack(ZERO_TIMESTAMP)
  date.setTime(timeMs)
  return date
}

function cannotStore(what: string, path: Path, advice = 'remove it, or convert it'): Error {
  const steps = path
    .slice(0, SHOWN_STEPS_MAX)
    .map((step) => (/^[a-z_$][\w$]*$/i.test(String(step)) ? `.${step}` : `[${JSON.stringify(step)}]`))
  const place = `value${steps.join('')}${path.length > SHOWN_STEPS_MAX ? '...' : ''}`
  return badRequest(`msgpack cannot store ${what} at ${place}; ${advice}`)
}

/** Copies binary data, so that a value shares no memory with the stored bytes. */
const READING = { toBinary: unpooledCopy }

function decode(bytes: Buffer): unknown {
  return readMsgpack(bytes, READING)
}
