import { CordilleraError, type Incarnation, type NodeId, type RangeId } from '@cordillera/base'
import type { Message } from '@cordillera/raft-core'
import type { RangeReply, RangeRequest } from './range-request.js'
import type { SnapshotMessage } from './snapshot-message.js'

/**
 * Receives messages from other nodes, never from within a send. Only those of one `Stream` keep their
 * order.
 *
 * If a handler throws `CORRUPT`, the connection is dropped. Other coded errors are logged. Any other
 * exception is a bug: in a range request or an RPC it fails only that request, and in the other
 * handlers it goes to {@link onFatal}.
 */
export interface PeerHandlers {
  /** Entries may be kept. They pin at most 8 KiB or twice the size of their append. */
  onRaft(from: NodeId, rangeId: RangeId, message: Message): void
  /**
   * A write block is a view of the frame, so copy it to keep it. Call `reply` exactly once. It
   * copies its argument, and does nothing after the connection is lost.
   */
  onRangeRequest(from: NodeId, request: RangeRequest, reply: (reply: RangeReply) => void): void
  /** A chunk is a view of the frame. */
  onSnapshot(from: NodeId, message: SnapshotMessage): void
  /** An RPC. Coded errors reach the caller unchanged, and others become `INTERNAL`. */
  onRpc(from: NodeId, method: string, body: unknown): Promise<unknown>
  /** The link works in both directions. The peer's first messages may arrive before this. */
  onLinkUp(node: NodeId, incarnation: Incarnation): void
  /** Called once for every `onLinkUp`, when the connection is lost or pings time out. */
  onLinkDown(node: NodeId): void
  /** The node's host refused a connection, so its process is dead. May be called repeatedly. */
  onNodeGone(node: NodeId): void
  /** A peer has seen a later state of this node, which must stop. See `PeerRollbackDetector`. */
  onOutdated(by: NodeId, detail: string): void
  /** The peer has lost durable state, so its link never comes up. See `PeerRollbackDetector`. */
  onPeerOutdated?(node: NodeId): void
  /** A request from a process that has not joined yet. Coded errors reach the caller. */
  onOneShot(body: Uint8Array): Promise<Uint8Array>
  /** The store must stop: a bug may have left it half changed, or its release is too old. */
  onFatal(error: unknown): void
}

/** Refuses every message and ignores link events. Override the handlers that apply. */
export const refusingHandlers: Omit<PeerHandlers, 'onFatal'> = {
  onRaft: refuse,
  onRangeRequest: refuse,
  onSnapshot: refuse,
  onOutdated: refuse,
  onRpc: async () => refuse(),
  onOneShot: async () => refuse(),
  onLinkUp: () => {},
  onLinkDown: () => {},
  onNodeGone: () => {},
}

function refuse(): never {
  throw onlyBetweenNodes()
}

export function onlyBetweenNodes(): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: 'this message is only allowed between nodes' })
}
