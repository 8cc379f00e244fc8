import { isWithinQuota } from '@cordillera/base'
import type { FrameSendBuffer } from './codec/frame-send-buffer.js'
import type { LinkMemoryPolicy, RequestServer } from './link-memory-policy.js'
import type { RangeRequest } from './range-request.js'
import { groupOf, SMALL_RECORD_BYTES, Stream, type StreamId } from './send-backlog.js'

/** The backlogs of all links to nodes. Calls get at most half, so clients cannot starve Raft. */
export interface BacklogTotals {
  readonly bytesMax: number
  appendBytes: number
  callBytes: number
}

/**
 * Small records always pass while their group holds less. That is room for 32 of them, even while
 * bulk data has used up the memory for backlogs.
 */
const GROUP_BYTES_MIN = 128 * 1024
/** More would only add delay. */
const GROUP_BYTES_MAX = 32 * 1024 * 1024
/** These streams are never refused, because the cluster's own work needs them. */
const SMALL_RPC_REPLIES = [Stream.rpcReplies(0), Stream.rpcReplies(SMALL_RECORD_BYTES)]

/**
 * One link's part of the {@link BacklogTotals}. Each group of its streams has a quota. The links
 * share one total, because a limit for each would multiply with the number of nodes.
 */
export class PeerBacklogQuota implements LinkMemoryPolicy {
  isOverflowing = false
  readonly #all: BacklogTotals
  readonly #frames: FrameSendBuffer
  readonly #held = new Map<StreamId, number>()

  constructor(all: BacklogTotals, frames: FrameSendBuffer) {
    this.#all = all
    this.#frames = frames
    frames.backlog.onBytes = (stream, more) => {
      const group = groupOf(stream)
      this.#held.set(group, (this.#held.get(group) ?? 0) + more)
      if (group === Stream.appends(0)) all.appendBytes += more
      // Snapshots are limited by their number and their credit.
      else if (group !== Stream.chunks(0)) all.callBytes += more
    }
  }

  admit(callId: number, request: RangeRequest, server: RequestServer): void {
    server.serve(callId, request)
  }

  /** The quota ignores the size of the new record, or smaller ones could starve it. */
  maySend(stream: StreamId, bytes: number): boolean {
    if (this.#frames.fitsWindow(bytes) || SMALL_RPC_REPLIES.includes(stream)) return true
    const group = groupOf(stream)
    const held = this.#held.get(group) ?? 0
    if (bytes <= SMALL_RECORD_BYTES && (held < GROUP_BYTES_MIN || !this.#frames.isWaiting(stream))) return true
    const { bytesMax, appendBytes, callBytes } = this.#all
    const isAppend = group === Stream.appends(0)
    const room = isAppend ? bytesMax - Math.min(callBytes, bytesMax / 2) : bytesMax / 2
    const free = room - (isAppend ? appendBytes : callBytes)
    // Slow links leave a quarter to those that keep up.
    return held === 0 ? free > 0 : held < GROUP_BYTES_MAX && isWithinQuota(held, free - room / 4)
  }

  onQueued(bytes: number): void {
    this.isOverflowing = bytes > 2 * this.#all.bytesMax
  }
}
