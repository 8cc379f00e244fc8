import { Buffer } from 'node:buffer'
import type { IncomingMessage } from 'node:http'
import { CordilleraError, type ErrorCode, NO_BYTES } from '@cordillera/base'
import { type HeldBytes, overloaded } from './held-bytes.js'

/** The size limit of a body, and the error for larger ones. */
export interface BodyLimit {
  readonly bytesMax: number
  readonly code: ErrorCode
  /** Called with each chunk. It can refuse the body before the rest arrives. */
  readonly inspect?: (chunk: Uint8Array) => CordilleraError | undefined
}

/**
 * Reads request bodies. Each has a size limit, and all share one memory budget.
 *
 * Only complete bodies are handed on. A body that is too large is refused before it arrives if its
 * length is declared, and otherwise at the first excess byte. The rest is read and dropped, up to a
 * bound, so that the client sees the answer instead of a reset connection.
 */
export class RequestBodies {
  readonly #held: HeldBytes

  constructor(held: HeldBytes) {
    this.#held = held
  }

  /**
   * `done` runs once, with the whole body or with a refusal; never if the client goes away before
   * that. The bytes belong to the caller.
   */
  collect(
    req: IncomingMessage,
    limit: BodyLimit,
    done: (error: CordilleraError | undefined, body: Uint8Array) => void,
  ): void {
    const { socket } = req
    const declared = declaredBytes(req)
    // Chunks are copied, because a small chunk takes a hundred times the memory of its bytes.
    let body: Buffer = NO_BUFFER
    let capacity = 0
    let length = 0
    const tryGrow = (bytes: number): boolean => {
      const larger = Math.min(Math.max(bytes, GROWTH * capacity, CAPACITY_MIN), declared ?? limit.bytesMax)
      if (!this.#held.tryResize(socket, capacity, larger)) return false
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
      const whole = body.subarray(0, length)
      stop()
      done(undefined, whole)
    }
    const stop = (): void => {
      this.#held.tryResize(socket, capacity, 0)
      capacity = 0
      body = NO_BUFFER
      req.off('data', onData).off('end', onEnd).off('close', stop)
    }
    const tooLarge = refusalOfLength(req, limit)
    if (tooLarge === undefined) req.on('data', onData).on('end', onEnd).on('close', stop).on('error', ignore)
    else refuse(tooLarge)
  }

  /** As {@link collect}. The promise stays pending if the client goes away. */
  read(req: IncomingMessage, limit: BodyLimit): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      this.collect(req, limit, (error, body) => (error === undefined ? resolve(body) : reject(error)))
    })
  }
}

const NO_BUFFER = Buffer.alloc(0)
const CAPACITY_MIN = 1024
/** Factor by which a full buffer grows. Untouched memory is cheaper than copying. */
const GROWTH = 4

/** The error if the declared length is already too large. */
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

/** Whether a body follows the head of this request. */
export function announcesBody(req: IncomingMessage): boolean {
  const length = req.headers['content-length']
  return req.headers['transfer-encoding'] !== undefined || (length !== undefined && length !== '0')
}

/** Reads and drops the rest of a body. A client that sends on and on is cut off. */
export function discardBody(req: IncomingMessage): void {
  let left = DISCARDED_BYTES_MAX
  req.on('error', ignore).on('data', (chunk: Buffer) => {
    left -= chunk.length
    if (left < 0) req.socket.destroy()
  })
}

const DISCARDED_BYTES_MAX = 64 << 20

function ignore(): void {}
