import type { Incarnation, NodeId } from '@cordillera/base'
import type { Login } from '@cordillera/ranges'
import type { ClientMemoryBudget } from './client-memory-budget.js'
import type { SlowLookUp } from './dns-cache.js'

/**
 * One connection per peer that delivers whole frames in order, each at most once. Frames from an
 * earlier connection never arrive after the `onUp` of a later one.
 */
export interface Transport {
  /** Starts listening. Only one-shot requests are served until {@link identify} is called. */
  start(handlers: TransportHandlers): Promise<void>
  /** Starts dialling and accepting peers. Call it once, after `start`. */
  identify(identity: NodeIdentity): void
  /**
   * Replaces the `host:port` addresses to dial. Unlisted peers may still connect. A client may give
   * any node's address for a node, and whoever answers there relays the connection.
   */
  setPeers(addresses: ReadonlyMap<NodeId, string>): void
  /**
   * Queues the frame and takes ownership of it. May overwrite its first `CHECKSUM_BYTES`, and
   * release it to `frameBuffers` once it is sent. Returns false, and queues nothing, if there is no
   * connection or its queue is full.
   */
  send(to: NodeId, frame: Uint8Array): boolean
  /** The bytes that the current connection has received, including those of an incomplete frame. */
  bytesRead?(peer: NodeId): number
  /** Drops the connection and redials with backoff. Clients are sent the reason instead. */
  disconnect(peer: NodeId, reason?: string): void
  /**
   * Sends one request over a connection of its own, which needs no identity. Rejects with a coded
   * error.
   */
  sendOneShot(address: string, body: Uint8Array, timeoutMs: number): Promise<Uint8Array>
  /** The login of a connected client, if the transport requires logins. */
  loginOf?(client: NodeId): Login | undefined
  /** The clients whose connections have come through other nodes. Oldest first. */
  relayedClients?(): readonly RelayedClient[]
  /** Has an account for each client from before its `onUp`, if the transport limits their memory. */
  readonly clientBudget?: ClientMemoryBudget
  /** Set if the transport has had trouble with looking up host names. */
  readonly slowLookUp?: SlowLookUp | undefined
  /** Stops listening and closes every connection. Idempotent. */
  close(): Promise<void>
}

export interface RelayedClient {
  /** The client's host, as the first node saw it. */
  readonly address: string
  readonly sinceMs: number
}

export interface NodeIdentity {
  readonly clusterId: string
  readonly nodeId: NodeId
  readonly incarnation: Incarnation
}

/** Handlers must not throw. They never run from within a call to the transport. */
export interface TransportHandlers {
  onUp(peer: NodeId, incarnation: Incarnation): void
  /** Called once for every `onUp`. */
  onDown(peer: NodeId): void
  /** The peer's host refused a connection, so its process is dead. */
  onRefused(peer: NodeId): void
  /** The handler takes ownership of the frame. */
  onFrame(from: NodeId, frame: Uint8Array): void
  /** Where to relay a client that wants the node. Undefined if the node is out of reach. */
  nextHop?(node: NodeId): NodeId | undefined
  /** Serves {@link Transport.sendOneShot}. Coded errors reach the caller. */
  onOneShot(body: Uint8Array): Promise<Uint8Array>
}
