import { Buffer } from 'node:buffer'
import type { IncomingMessage } from 'node:http'
import { CordilleraError, type ErrorCode, NO_BYTES } from '@cordillera/base'
import { DISCARDED_BYTES_MAX } from '../limits.js'
import { type MemoryBudget, overloaded } from '../load/memory-budget.js'

export interface BodyLimit {
  readonly bytesMax: number
  readonly code: ErrorCode
  /** Called with each chunk. It can refuse the body before the rest arrives. */
  readonly inspect?: (chunk: Uint8Array) => CordilleraError | undefined
}

/**
 * Calls `done` once, with the complete body or an error, unless the client disconnects first.
 * The caller owns the bytes.
 */
export function collectBody(
  req: IncomingMessage,
  budget: MemoryBudget,
  limit: BodyLimit,
  done: (error: CordilleraError | undefined, body: Uint8Array) => void,
): void {
  const { socket } = req
  const declared = declaredBytes(req)
  // Chunks are copied, because a tiny chunk can take a hundred times its size in memory.
  let body: Buffer = NO_BUFFER
  let capacity = 0
  let length = 0
  const tryGrow = (bytes: number): boolean => {
    const larger = Math.min(Math.max(bytes, GROWTH * capacity, CAPACITY_MIN), declared ?? limit.bytesMax)
    if (!budget.tryResize(socket, capacity, larger)) return false
    const grown = Buffer.allocUnsafeSlow(larger)
    body.copy(grown)
    body = grown
    capacity = larger
    return true
  }
  const onData = (chunk: Buffer): void => {
    const before = length
    length += chunk.length
    const refusal = limit.inspect?.(chunk)
    if (refusal !== undefined) {
      refuse(refusal)
    } else if (before === 0 && length === declared) {
      body = chunk
    } else if (length > limit.bytesMax) {
      refuse(bodyTooLarge(limit))
    } else if (length > capacity && !tryGrow(length)) {
      refuse(overloaded())
    } else {
      chunk.copy(body, before)
    }
  }
  const refuse = (error: CordilleraError): void => {
    stop()
    discardBody(req)
    done(error, NO_BYTES)
  }
  const onEnd = (): void => {
    // The router keeps a value until it has answered, and does not count spare capacity.
    const whole = length < body.length ? Buffer.from(body.subarray(0, length)) : body
    stop()
    done(undefined, whole)
  }
  const stop = (): void => {
    budget.tryResize(socket, capacity, 0)
    capacity = 0
    body = NO_BUFFER
    req.off('data', onData).off('end', onEnd).off('close', stop)
  }
  const tooLarge = refusalOfLength(req, limit)
  if (tooLarge === undefined) req.on('data', onData).on('end', onEnd).on('close', stop).on('error', ignore)
  else refuse(tooLarge)
}

/** Like {@link collectBody}. The promise stays pending if the client goes away. */
export function readBody(req: IncomingMessage, budget: MemoryBudget, limit: BodyLimit): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    collectBody(req, budget, limit, (error, body) => (error === undefined ? resolve(body) : reject(error)))
  })
}

const NO_BUFFER = Buffer.alloc(0)
const CAPACITY_MIN = 1024
/** Factor by which a full buffer grows. Untouched memory is cheaper than copying. */
const GROWTH = 4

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

/** Drains the rest of a body, so that the client sees the answer instead of a reset. */
export function discardBody(req: IncomingMessage): void {
  if (!hasBody(req) || req.complete || req.listenerCount('data') > 0) return
  let left = DISCARDED_BYTES_MAX
  req.on('error', ignore).on('data', (chunk: Buffer) => {
    left -= chunk.length
    if (left < 0) req.socket.destroy()
  })
}

function ignore(): void {}
