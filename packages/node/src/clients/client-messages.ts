import { CordilleraError, type Key, type NodeId } from '@cordillera/base'
import { type Descriptor, decodeDescriptor, encodeDescriptor } from '@cordillera/ranges'
import { type NodeAt, readMembers } from '../joining/join-messages.js'
import { isCount, isHex, isObject } from '../json-shapes.js'

/**
 * What clients ask of nodes besides ranges. First, as a guest who knows an address and nothing else: which cluster is this, and
 * where are its nodes? Then, over its connections, by these methods:
 *
 * - `timestamp`, null → a new timestamp;
 * - `places`, null → where nodes listen;
 * - `ranges`, a key → the range that has it and those behind it, as the node believes that they are, with their leaders;
 * - `bytes` and `compact`, as nodes ask each other (`stored-spans.ts`).
 *
 * Both sides look closely at what they get.
 */
export interface Welcome {
  readonly clusterId: string
  readonly members: readonly NodeAt[]
}

export interface LedRange {
  readonly descriptor: Descriptor
  /** 0: not known. */
  readonly leader: NodeId
}

/** In one answer. */
export const RANGES_MAX = 1_000
const GREETING = new TextEncoder().encode('{"client":1}')

export function greeting(): Uint8Array {
  return GREETING
}

export function isGreeting(bytes: Uint8Array): boolean {
  return bytes.length === GREETING.length && bytes.every((byte, i) => byte === GREETING[i])
}

export function encodeWelcome(welcome: Welcome): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(welcome))
}

/** Throws `CORRUPT`. */
export function decodeWelcome(bytes: Uint8Array): Welcome {
  const value = parse(bytes)
  if (!isObject(value) || !isHex(value.clusterId)) throw malformed()
  return { clusterId: value.clusterId, members: readPlaces(value.members) }
}

export function readPlaces(value: unknown): NodeAt[] {
  try {
    return readMembers(value)
  } catch {
    throw malformed()
  }
}

export function encodeRanges(ranges: readonly LedRange[]): unknown {
  return ranges.map(({ descriptor, leader }) => [encodeDescriptor(descriptor), leader])
}

/** Throws `CORRUPT`. */
export function readRanges(value: unknown): LedRange[] {
  if (!Array.isArray(value) || value.length > RANGES_MAX) throw malformed()
  return value.map((pair) => {
    const [bytes, leader] = Array.isArray(pair) ? (pair as unknown[]) : []
    if (!(bytes instanceof Uint8Array) || !(leader === 0 || isCount(leader))) throw malformed()
    return { descriptor: decodeDescriptor(bytes), leader }
  })
}

/** Throws `BAD_REQUEST`. */
export function readKey(value: unknown): Key {
  if (typeof value === 'string') return value
  throw new CordilleraError('BAD_REQUEST', { detail: 'ranges are asked for by a key' })
}

function parse(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder().decode(bytes))
  } catch {
    throw malformed()
  }
}

function malformed(): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: 'a node has answered what none of this version does' })
}
