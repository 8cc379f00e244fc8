import type { MemoryReservation } from '@cordillera/base'
import type { RangeRequest } from './range-request.js'
import type { StreamId } from './send-backlog.js'

export interface RequestServer {
  readonly isIdle: boolean
  /** Closes `memory` after the reply. */
  serve(callId: number, request: RangeRequest, memory?: MemoryReservation): void
  refuse(callId: number): void
}

/**
 * Limits the memory of one link. A client has a `ClientMemoryAccount`, and a node has a
 * `PeerBacklogQuota`. Only a client's input is charged, so a node needs none of the optional
 * members.
 */
export interface LinkMemoryPolicy {
  /** The peer has left too many answers unread, and its link must end. */
  readonly isOverflowing: boolean
  /** Serves or refuses the request, now or later. It is never served after the connection has closed. */
  admit(callId: number, request: RangeRequest, server: RequestServer): void
  /** Whether a record has room. If it is a reply, `memory` belongs to its request. */
  maySend(stream: StreamId, bytes: number, memory?: MemoryReservation): boolean
  /** Takes the size of all that the link has not passed to the transport. */
  onQueued(bytes: number): void
  /** Takes the size of an arriving record's fragments so far. */
  onFragments?(bytes: number): void
  openCall?(): MemoryReservation
  /** Why the peer's socket is not read: a large `frame` has no room, or its `replies` are in the way. */
  readonly pausedFor?: 'frame' | 'replies' | undefined
  /** The peer's echoes are not read, and its socket has room. */
  readonly bypassesWindow?: boolean
  /** Returns false if the peer has stalled. */
  tick?(elapsedMs: number): boolean
}
