import { Buffer } from 'node:buffer'
import type { IncomingMessage } from 'node:http'
import { finished } from 'node:stream/promises'
import {
  CordilleraError,
  type Done,
  type ErrorCode,
  type MemoryReservation,
  NO_BYTES,
  promised,
  requestSlab,
} from '@cordillera/base'
import { DISCARDED_BYTES_MAX } from '../limits.js'

export interface BodyLimit {
  readonly bytesMax: number
  readonly code: ErrorCode
  /** The memory that the request will probably need, as a multiple of its body. Default: 1. */
  readonly expansion?: number
  /** Called with each chunk. It can refuse the body before the rest arrives. */
  readonly inspect?: (chunk: Uint8Array) => CordilleraError | undefined
}

/**
 * Calls `done` once, with the complete body or an error. The caller owns the bytes, and they stay
 * charged to `memory`. Without room, the body waits in the network until `deadlineMs`.
 */
export function collectBody(
  req: IncomingMessage,
  memory: MemoryReservation,
  limit: BodyLimit,
  deadlineMs: number,
  done: Done<Uint8Array>,
): void {
  const declared = declaredBytes(req)
  // Chunks are copied, because a tiny chunk can take a hundred times its size in memory.
  let body: Buffer = NO_BUFFER
  /** The size of body for which `memory` has room. */
  let capacity = 0
  let length = 0
  let isDone = false
  const grow = (bytes: number): void => {
    const wanted = Math.min((bytes - capacity) * (limit.expansion ?? 1), memory.pool.callBytesMax - memory.bytes)
    const more = Math.max(bytes - capacity, wanted)
    capacity = bytes
    if (memory.tryHold(more)) return
    req.pause()
    const buffered = Math.min(more >> 1, READ_AHEAD_BYTES)
    memory.charge(buffered)
    // The wait must not count as the client's silence.
    memory.hold(more - buffered, deadlineMs).then(() => req.resume().setTimeout(req.socket.timeout ?? 0), finish)
  }
  const onData = (chunk: Buffer): void => {
    const end = length + chunk.length
    if (end > capacity && end <= limit.bytesMax)
      grow(Math.min(Math.max(end, GROWTH * capacity, CAPACITY_MIN), limit.bytesMax))
    if (req.isPaused()) req.unshift(chunk)
    else {
      const refusal = limit.inspect?.(chunk) ?? (end > limit.bytesMax ? bodyTooLarge(limit) : undefined)
      if (refusal === undefined) append(chunk)
      else finish(refusal)
    }
  }
  const append = (chunk: Buffer): void => {
    if (chunk.length === declared) body = chunk
    else if (length + chunk.length <= body.length) chunk.copy(body, length)
    else {
      const grown = Buffer.allocUnsafeSlow(capacity)
      chunk.copy(grown, body.copy(grown, 0, 0, length))
      body = grown
    }
    length += chunk.length
  }
  const onClose = (): void => finish(incompleteRequest())
  const finish = (error?: CordilleraError): void => {
    if (isDone) return
    isDone = true
    req.off('data', onData).off('end', finish).off('close', onClose)
    // The router keeps a value until it has answered, and does not count spare capacity.
    if (error === undefined) done(undefined, length < body.length ? requestSlab.copy(body.subarray(0, length)) : body)
    else {
      discardBody(req.resume())
      done(error, NO_BYTES)
    }
  }
  const refusal = req.destroyed ? incompleteRequest() : refusalOfLength(req, limit)
  if (refusal !== undefined) finish(refusal)
  else {
    req.on('data', onData).on('end', finish).on('close', onClose).on('error', ignore)
    // Bodies that took their memory bit by bit could fill the budget before any of them ends.
    grow(declared ?? 0)
  }
}

export function readBody(
  req: IncomingMessage,
  memory: MemoryReservation,
  limit: BodyLimit,
  deadlineMs: number,
): Promise<Uint8Array> {
  return promised((done) => collectBody(req, memory, limit, deadlineMs, done))
}

export function incompleteRequest(): CordilleraError {
  return new CordilleraError('BAD_REQUEST', { detail: 'the request is incomplete; nothing was written' })
}

/** Node.js buffers this much of a paused request. */
const READ_AHEAD_BYTES = 128 * 1024
const NO_BUFFER = Buffer.alloc(0)
/** Saves a body that arrives in tiny chunks its first ten doublings. */
const CAPACITY_MIN = 1024
/** Factor by which the buffer of a chunked body grows. */
const GROWTH = 2

export function refusalOfLength(req: IncomingMessage, limit: BodyLimit): CordilleraError | undefined {
  return (declaredBytes(req) ?? 0) > limit.bytesMax ? bodyTooLarge(limit) : undefined
}

function declaredBytes({ headers }: IncomingMessage): number | undefined {
  const length = headers['content-length']
  return length === undefined ? undefined : Number(length)
}

function bodyTooLarge({ bytesMax, code }: BodyLimit): CordilleraError {
  return new CordilleraError(code, { detail: `the body can have at most ${bytesMax} bytes` })
}

export function hasBody(req: IncomingMessage): boolean {
  return req.headers['transfer-encoding'] !== undefined || (declaredBytes(req) ?? 0) > 0
}

/** True if the body is known to have a byte. A chunked one must have been read to tell. */
export function isBodyFilled(req: IncomingMessage): boolean {
  return req.readableDidRead || (declaredBytes(req) ?? 0) > 0
}

/** Waits for the end of a chunked body, which it discards. */
export async function isBodyEmpty(req: IncomingMessage): Promise<boolean> {
  if (!isBodyFilled(req)) await finished(req.resume()).catch(() => Promise.reject(incompleteRequest()))
  return !isBodyFilled(req)
}

/** Drains the rest of a body, so that the client sees the answer instead of a reset. */
export function discardBody(req: IncomingMessage): void {
  if (!hasBody(req) || req.complete || req.listenerCount('data') > 0) return
  let left = DISCARDED_BYTES_MAX
  req.on('error', ignore).on('data', (chunk: Buffer) => {
    left -= chunk.length
    if (left < 0) req.socket.destroy()
  })
}

export function ignore(): void {}
