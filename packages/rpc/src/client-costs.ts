import { requestBytes } from './codec/range-request-codec.js'
import { CLIENT_BODY_ITEMS_MAX } from './codec/record.js'
import type { RangeRequest } from './range-request.js'

/** The objects and closures of one request. */
const REQUEST_BYTES = 1024
/** The objects of one decoded key, command or item. */
const ITEM_BYTES = 128
/** A write is in memory as a block, as a log entry, and in a frame for each of two followers. */
const WRITE_COPIES = 4

/** Estimates the memory of a client's request while it runs. */
export function requestCost(request: RangeRequest): number {
  const bytes = requestBytes(request)
  if (request.kind === 'write') return REQUEST_BYTES + WRITE_COPIES * bytes + ITEM_BYTES * request.count
  if ('keys' in request) return REQUEST_BYTES + bytes + ITEM_BYTES * request.keys.length
  if (request.kind === 'terms') return REQUEST_BYTES + ITEM_BYTES * request.rangeIds.length
  return REQUEST_BYTES + bytes
}

/** A waiting write has not been copied or decoded yet. */
export function waitingCost(request: RangeRequest): number {
  return request.kind === 'write' ? REQUEST_BYTES + requestBytes(request) : requestCost(request)
}

/** The body is held as bytes and as strings. Each of its bytes may be an item. */
export function rpcCost({ length }: Uint8Array): number {
  return REQUEST_BYTES + 2 * length + ITEM_BYTES * Math.min(length, CLIENT_BODY_ITEMS_MAX)
}
