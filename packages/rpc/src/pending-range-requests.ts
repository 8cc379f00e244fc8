import { NONE } from '@cordillera/base'
import { type ReplyShape, replyShape } from './codec/range-reply-codec.js'
import { requestBytes } from './codec/range-request-codec.js'
import type { RangeReply, RangeRequest } from './range-request.js'

/** Gets undefined if the connection was lost. */
export type OnReply = (reply: RangeReply | undefined) => void

interface PendingRequest {
  readonly onReply: OnReply
  readonly bytes: number
  readonly shape: ReplyShape
}

/** A connection's outstanding range requests. Each is taken once, and ids are never reused. */
export class PendingRangeRequests {
  readonly #countMax: number
  readonly #bytesMax: number
  readonly #requests = new Map<number, PendingRequest>()
  #bytes = 0
  #lastId = NONE

  constructor(countMax: number, bytesMax: number) {
    this.#countMax = countMax
    this.#bytesMax = bytesMax
  }

  /** Returns the call id, or undefined at a limit. A lone request may exceed the byte limit. */
  tryAdd(request: RangeRequest, onReply: OnReply): number | undefined {
    const bytes = requestBytes(request)
    const { size } = this.#requests
    const isFull = size >= this.#countMax || (this.#bytes + bytes > this.#bytesMax && size > 0)
    // Two nodes could fill their links with reads that all wait for the other's terms.
    if (isFull && request.kind !== 'terms') return undefined
    const id = ++this.#lastId
    this.#requests.set(id, { onReply, bytes, shape: replyShape(request) })
    this.#bytes += bytes
    return id
  }

  shapeOf(id: number): ReplyShape | undefined {
    return this.#requests.get(id)?.shape
  }

  tryTake(id: number): OnReply | undefined {
    const pending = this.#requests.get(id)
    if (pending === undefined) return undefined
    this.#requests.delete(id)
    this.#bytes -= pending.bytes
    return pending.onReply
  }

  /** Oldest first. */
  takeAll(): OnReply[] {
    const all = Array.from(this.#requests.values(), ({ onReply }) => onReply)
    this.#requests.clear()
    this.#bytes = 0
    return all
  }
}
