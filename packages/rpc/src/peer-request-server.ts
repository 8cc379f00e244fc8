import {
  assert,
  CordilleraError,
  type Logger,
  logInternalError,
  type MemoryReservation,
  type NodeId,
  requestSlab,
} from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { rpcCost } from './client-costs.js'
import type { FrameSendBuffer } from './codec/frame-send-buffer.js'
import { replyBytes, writeReply } from './codec/range-reply-codec.js'
import { RecordKind } from './codec/record.js'
import { decodeBody, encodeBody } from './codec/rpc-body.js'
import { writeRpcError, writeRpcReply } from './codec/rpc-codec.js'
import type { LinkMemoryPolicy, RequestServer } from './link-memory-policy.js'
import type { PeerHandlers } from './peer-handlers.js'
import { type RangeReply, type RangeRequest, REFUSED_INTERNAL } from './range-request.js'
import { Stream } from './send-backlog.js'

export interface RequestLimits {
  /** Outstanding range requests. A link serves twice as many. */
  readonly requestsMax: number
  /** The same for RPCs. */
  readonly rpcsMax: number
  /** The items in the body of an RPC or of its answer. */
  readonly bodyItemsMax?: number
}

export interface PeerRequestServerDeps {
  readonly logger: Logger
  readonly handlers: PeerHandlers
  readonly limits: RequestLimits
  /** Set for clients. Throws a coded error unless the client's login is valid. */
  readonly requireLogin?: (client: NodeId) => void
}

interface Link {
  readonly node: NodeId
  readonly frames: FrameSendBuffer
  readonly policy: LinkMemoryPolicy
  readonly isClosed: boolean
  endAnswer(isUrgent?: boolean): void
  onHandlerError(error: unknown): void
}

export const REFUSED_OVERLOADED: RangeReply = { kind: 'refused', reason: 'overloaded', leader: 0, descriptors: [] }
/** Small calls log in and find ranges. Their number is limited, so they need no login and no room. */
const ANONYMOUS_BODY_BYTES_MAX = 1024

/** True if the request asks the oracle, or confirms it. All writes of a node may wait for it. */
export function isForTimestamps({ kind, rangeId }: RangeRequest): boolean {
  return kind === 'timestamps' || (kind === 'terms' && rangeId === SYSTEM_RANGE_ID)
}

/** Serves the range requests and RPCs of one link. Each gets one answer while the link lasts. */
export class PeerRequestServer implements RequestServer {
  readonly #deps: PeerRequestServerDeps
  readonly #link: Link
  #requests = 0
  #rpcs = 0

  constructor(deps: PeerRequestServerDeps, link: Link) {
    this.#deps = deps
    this.#link = link
  }

  get isIdle(): boolean {
    return this.#requests === 0
  }

  onRequest(callId: number, request: RangeRequest): void {
    if (this.#requests >= this.#deps.limits.requestsMax * 2) this.refuse(callId)
    else this.#link.policy.admit(callId, request, this)
  }

  refuse(callId: number): void {
    this.#reply(callId, REFUSED_OVERLOADED)
  }

  serve(callId: number, request: RangeRequest, memory?: MemoryReservation): void {
    this.#requests++
    const isUrgent = isForTimestamps(request)
    let isAnswered = false
    let hasFailed = false
    const reply = (answer: RangeReply): void => {
      if (hasFailed) return
      assert(!isAnswered, 'a request is answered once')
      isAnswered = true
      this.#requests--
      this.#reply(callId, answer, memory, isUrgent)
      memory?.close()
    }
    try {
      this.#deps.handlers.onRangeRequest(this.#link.node, request, reply)
    } catch (error) {
      const isBug = !(error instanceof CordilleraError)
      if (isBug) logInternalError(this.#deps.logger, error, { node: this.#link.node, request: request.kind })
      else this.#link.onHandlerError(error)
      // The handler may have begun a write, and a refusal would promise that it has not.
      if (!isAnswered) reply(isBug && request.kind !== 'write' ? REFUSED_INTERNAL : { kind: 'unknown' })
      hasFailed = true
    }
  }

  /** Queues the reply even if the transport is full, or the peer would wait forever. */
  #reply(callId: number, reply: RangeReply, memory?: MemoryReservation, isUrgent = false): void {
    const link = this.#link
    if (link.isClosed) return
    const bytes = reply.kind === 'values' || reply.kind === 'scanned' ? replyBytes(reply) : 0
    const isRefused = bytes > 0 && !link.policy.maySend(Stream.replies(bytes), bytes, memory)
    writeReply(link.frames, callId, isRefused ? REFUSED_OVERLOADED : reply, bytes)
    link.endAnswer(isUrgent)
  }

  /** Checks the login and the budget before it decodes the body. Throws `CORRUPT`. */
  onRpc(callId: number, method: string, body: Uint8Array): void {
    const { limits, requireLogin } = this.#deps
    const { node, policy } = this.#link
    const memory = policy.openCall?.()
    try {
      if (this.#rpcs >= limits.rpcsMax * 2)
        throw new CordilleraError('OVERLOADED', { detail: 'the node is serving too many calls' })
      if (body.length > ANONYMOUS_BODY_BYTES_MAX) {
        requireLogin?.(node)
        if (memory?.tryHold(rpcCost(body)) === false) throw noRoom('OVERLOADED')
      }
      // Byte strings are views, which would keep the whole frame in memory.
      void this.#serveRpc(callId, method, decodeBody(requestSlab.copy(body), limits.bodyItemsMax), memory)
    } catch (error) {
      memory?.close()
      if (!(error instanceof CordilleraError) || error.code === 'CORRUPT') throw error
      this.#failRpc(callId, error)
    }
  }

  async #serveRpc(callId: number, method: string, body: unknown, memory?: MemoryReservation): Promise<void> {
    const { handlers, logger } = this.#deps
    const { node, frames, policy } = this.#link
    this.#rpcs++
    try {
      const answer = encodeBody(await handlers.onRpc(node, method, body))
      if (this.#link.isClosed) return
      const stream = Stream.rpcReplies(answer.length)
      // The call has run, and OVERLOADED would promise that it has not.
      if (!policy.maySend(stream, answer.length)) throw noRoom('OUTCOME_UNKNOWN')
      const start = frames.out.length
      writeRpcReply(frames.out, callId, answer)
      frames.endData(stream, start)
      if (frames.isWaiting(stream)) frames.out.u8(RecordKind.rpcReplyQueued).varint(callId)
      this.#link.endAnswer()
    } catch (error) {
      if (error instanceof CordilleraError) return this.#failRpc(callId, error)
      logInternalError(logger, error, { node, request: method })
      this.#failRpc(callId, new CordilleraError('INTERNAL'))
    } finally {
      this.#rpcs--
      memory?.close()
    }
  }

  #failRpc(callId: number, error: CordilleraError): void {
    if (this.#link.isClosed) return
    writeRpcError(this.#link.frames.out, callId, error)
    this.#link.endAnswer()
  }
}

function noRoom(code: 'OVERLOADED' | 'OUTCOME_UNKNOWN'): CordilleraError {
  return new CordilleraError(code, { detail: 'the caller holds too much memory on the node; try again later' })
}
