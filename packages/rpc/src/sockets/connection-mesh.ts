import type { Buffer } from 'node:buffer'
import { Deferred, isClientId, NONE, type NodeId, type Random, waitAtMost } from '@cordillera/base'
import type { NodeIdentity } from '../transport.js'
import { tryParseAddress } from './address.js'
import { clientPathTo, type NextHop } from './client-relay.js'
import { type DialDeps, type DialEvents, dial, PEER_PATH } from './dial.js'
import { checkFrame } from './frame-checksum.js'
import { Handshake, type HandshakeFailure } from './handshake.js'
import type { HandshakeRefusal, Hello } from './hello.js'
import { type Connection, decideAdmission, decideHello, MeshPeer } from './mesh-peer.js'
import type { MessageSocket } from './message-socket.js'
import type { SocketDeps } from './options.js'
import type { ThrottledLogger } from './throttled-logger.js'

interface MeshDeps extends SocketDeps, DialDeps {
  readonly identity: NodeIdentity
  readonly random: Random
}

/**
 * Losing a connection that has lasted this long resets the backoff. A peer that accepts and closes
 * at once must not cause a tight loop of dials.
 */
const STABLE_MS = 1_000

/**
 * Keeps at most one connection to each node, and redials it when it is lost. Clients use it too. A
 * connection's `onDown` always comes before the next one's `onUp`.
 */
export class ConnectionMesh {
  readonly #deps: MeshDeps
  readonly #peers = new Map<NodeId, MeshPeer>()
  #isClosed = false
  readonly #allGone = new Deferred<void>()

  constructor(deps: MeshDeps) {
    this.#deps = deps
  }

  setPeers(addresses: ReadonlyMap<NodeId, string>): void {
    const { identity, log } = this.#deps
    for (const peer of this.#peers.values()) if (!addresses.has(peer.nodeId)) this.#stopDialling(peer, undefined)
    for (const [nodeId, address] of addresses) {
      if (nodeId === identity.nodeId) continue
      const peer = this.#peer(nodeId)
      if (peer.address === address) continue
      if (tryParseAddress(address) === undefined) {
        log.warn('peer-address-invalid', address, { node: nodeId, address })
        continue
      }
      this.#stopDialling(peer, address)
      peer.attempts = 0
      this.#dialLater(peer)
    }
  }

  /** Where a relay can dial this node. Undefined if its address is unknown. */
  tryHopTo(nodeId: NodeId): NextHop | undefined {
    const { address, connection } = this.#peers.get(nodeId) ?? {}
    return address === undefined ? undefined : { address, connectedHost: connection?.socket.remoteHost }
  }

  send(to: NodeId, frame: Uint8Array): boolean {
    return this.#peers.get(to)?.connection?.socket.sendFrame(frame, this.#deps.limits.queueBytesMax) ?? false
  }

  bytesRead(nodeId: NodeId): number {
    return this.#peers.get(nodeId)?.connection?.socket.bytesRead ?? 0
  }

  disconnect(nodeId: NodeId): void {
    const peer = this.#peers.get(nodeId)
    if (peer?.connection === undefined) return
    this.#deps.logger.info('peer-disconnected', { node: nodeId })
    this.#endConnection(peer)
    peer.attempts = Math.max(1, peer.attempts)
    this.#deps.clock.defer(() => this.#reportDown(peer))
    this.#dialLater(peer)
  }

  /** Waits up to `closeMs` for queued frames. Resolves after the last `onDown`. */
  async close(): Promise<void> {
    const { clock, limits } = this.#deps
    this.#isClosed = true
    const connections: Connection[] = []
    for (const peer of this.#peers.values()) {
      this.#stopDialling(peer, undefined)
      if (peer.connection !== undefined) connections.push(peer.connection)
    }
    if (connections.length === 0) return
    for (const { socket } of connections) socket.close()
    await waitAtMost(clock, limits.closeMs, this.#allGone.promise)
    for (const { socket } of connections) socket.terminate()
    await this.#allGone.promise
  }

  ownHello(peerId: NodeId): Hello {
    const { clusterId, nodeId, incarnation } = this.#deps.identity
    const losses = this.#peers.get(peerId)?.losses ?? 0
    const role = isClientId(nodeId) ? 'client' : 'node'
    return { role, clusterId, nodeId, incarnation, expectedNodeId: peerId, losses }
  }

  decideHello(hello: Hello, expected: NodeId): HandshakeRefusal | undefined {
    return decideHello(this.#deps.identity, hello, expected)
  }

  decideAdmission(hello: Hello, side: 'dialler' | 'acceptor', acceptedMs?: number): HandshakeRefusal | undefined {
    if (this.#isClosed) return { reason: 'closing', detail: 'the node is closing' }
    return decideAdmission(this.#deps.identity.nodeId, this.#peer(hello.nodeId), hello, side, acceptedMs)
  }

  /** Replaces any existing connection to the peer. */
  onEstablished(socket: MessageSocket, hello: Hello, side: 'dialler' | 'acceptor'): void {
    const { clock, logger, handlers } = this.#deps
    const peer = this.#peer(hello.nodeId)
    this.#stopDialling(peer, peer.address)
    if (peer.connection !== undefined) this.#endConnection(peer)
    this.#reportDown(peer)
    const { nodeId, incarnation } = hello
    const connection: Connection = {
      socket,
      incarnation,
      peerLosses: hello.losses,
      sinceMs: clock.now(),
      firstFrameMs: undefined,
    }
    peer.connection = connection
    socket.allow(Number.POSITIVE_INFINITY)
    socket.listen({
      onMessage: (frame) => this.#onFrame(peer, connection, frame),
      onClose: (error) => this.#onClosed(peer, connection, error),
    })
    logger.info('peer-connected', { node: nodeId, incarnation, remote: socket.remote, side })
    handlers.onUp(nodeId, incarnation)
  }

  #onFrame(peer: MeshPeer, connection: Connection, frame: Buffer): void {
    if (peer.connection !== connection) return
    try {
      checkFrame(frame)
    } catch (error) {
      this.#deps.log.warn('peer-frame-corrupt', `${peer.nodeId}`, { node: peer.nodeId, error: String(error) })
      connection.socket.terminate()
      return
    }
    connection.firstFrameMs ??= this.#deps.clock.now()
    this.#deps.handlers.onFrame(peer.nodeId, frame)
  }

  #onClosed(peer: MeshPeer, connection: Connection, error: Error | undefined): void {
    if (peer.connection !== connection) return
    const livedMs = this.#deps.clock.now() - connection.sinceMs
    const why = error === undefined ? {} : { error: error.message }
    this.#deps.logger.info('peer-connection-lost', { node: peer.nodeId, livedMs: Math.round(livedMs), ...why })
    this.#endConnection(peer)
    if (livedMs >= STABLE_MS) peer.attempts = 0
    this.#reportDown(peer)
    this.#dialLater(peer)
  }

  #endConnection(peer: MeshPeer): void {
    const socket = peer.connection?.socket
    peer.connection = undefined
    peer.isDownPending = true
    peer.losses++
    socket?.listen(undefined)
    socket?.terminate()
  }

  #reportDown(peer: MeshPeer): void {
    if (!peer.isDownPending) return
    peer.isDownPending = false
    this.#deps.handlers.onDown(peer.nodeId)
    const isGone = ({ connection, isDownPending }: MeshPeer): boolean => connection === undefined && !isDownPending
    if (this.#isClosed && [...this.#peers.values()].every(isGone)) this.#allGone.resolve()
  }

  /** `beganMs` is the start of the failed attempt. Its duration counts towards the backoff. */
  #dialLater(peer: MeshPeer, beganMs?: number): void {
    if (this.#isClosed || peer.address === undefined || peer.connection !== undefined || peer.isDialling) return
    const { clock } = this.#deps
    const spentMs = beganMs === undefined ? 0 : clock.now() - beganMs
    const delayMs = Math.max(0, this.#backoffMs(peer.attempts++) - spentMs)
    peer.timer = clock.after(delayMs, () => {
      peer.timer = undefined
      this.#dial(peer, peer.address!)
    })
  }

  #backoffMs(attempts: number): number {
    const { random, limits } = this.#deps
    if (attempts === 0) return 0
    const fullMs = Math.min(limits.backoffMaxMs, limits.backoffMinMs * 2 ** Math.min(attempts - 1, 16))
    return fullMs / 2 + random.below(Math.max(1, Math.ceil(fullMs / 2)))
  }

  #dial(peer: MeshPeer, address: string): void {
    const { clock, limits, handlers, logger, identity } = this.#deps
    const beganMs = clock.now()
    const events: DialEvents = {
      onOpen: (socket) => {
        peer.cancelDial = undefined
        peer.handshake = this.#handshake(peer, socket, beganMs)
      },
      onFailed: (error, refusal) => {
        peer.cancelDial = undefined
        logger.debug('dial-failed', { node: peer.nodeId, address, error: error.message })
        if (refusal !== undefined) {
          logHandshakeFailure(this.#deps.log, { kind: 'refused-by-us', refusal }, { node: peer.nodeId, address })
        }
        this.#dialLater(peer, beganMs)
        if ((error as NodeJS.ErrnoException).code === 'ECONNREFUSED') handlers.onRefused(peer.nodeId)
      },
    }
    const path = isClientId(identity.nodeId) ? clientPathTo(peer.nodeId) : PEER_PATH
    peer.cancelDial = dial(address, this.#deps, limits.handshakeMs, events, path)
  }

  #handshake(peer: MeshPeer, socket: MessageSocket, beganMs: number): Handshake {
    const { clock, limits } = this.#deps
    return new Handshake('dialler', socket, {
      clock,
      handshakeMs: limits.handshakeMs,
      ownHello: () => this.ownHello(peer.nodeId),
      decideHello: (hello) => this.decideHello(hello, peer.nodeId),
      decideAdmission: (hello) => this.decideAdmission(hello, 'dialler'),
      onEstablished: (hello) => this.onEstablished(socket, hello, 'dialler'),
      onFailed: (failure) => {
        peer.handshake = undefined
        // The peer may have accepted the connection, so the next hello must report it as lost.
        if ('hasConfirmed' in failure && failure.hasConfirmed) peer.losses++
        logHandshakeFailure(this.#deps.log, failure, { node: peer.nodeId, address: peer.address })
        this.#dialLater(peer, beganMs)
      },
    })
  }

  /** Cancels the current dial and sets the address for the next one. */
  #stopDialling(peer: MeshPeer, address: string | undefined): void {
    peer.address = address
    peer.timer?.cancel()
    peer.timer = undefined
    peer.cancelDial?.()
    peer.cancelDial = undefined
    peer.handshake?.cancel()
    peer.handshake = undefined
  }

  #peer(nodeId: NodeId): MeshPeer {
    return this.#peers.getOrInsertComputed(nodeId, () => new MeshPeer(nodeId))
  }
}

/** These refusals are routine and resolve themselves. */
const EXPECTED_REASONS: readonly string[] = ['duplicate', 'not-ready', 'closing']

export function logHandshakeFailure(
  log: ThrottledLogger,
  failure: HandshakeFailure,
  fields: Readonly<Record<string, unknown>>,
): void {
  const key = JSON.stringify(fields)
  if (failure.kind === 'garbage') {
    log.warn('handshake-garbage', key, { ...fields, detail: failure.detail })
  } else if (failure.kind === 'refused-by-peer' || failure.kind === 'refused-by-us') {
    const { kind, refusal, peer } = failure
    if (EXPECTED_REASONS.includes(refusal.reason)) {
      log.debug('handshake-postponed', { ...fields, reason: refusal.reason })
      return
    }
    log.warn('handshake-refused', `${key} ${refusal.reason}`, {
      ...fields,
      code: 'HANDSHAKE_REFUSED',
      by: kind === 'refused-by-us' ? 'us' : 'peer',
      reason: refusal.reason,
      detail: refusal.detail,
      peerNodeId: peer?.nodeId ?? NONE,
    })
  }
}
