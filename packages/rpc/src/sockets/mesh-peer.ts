import type { Incarnation, NodeId, Timer } from '@cordillera/base'
import type { NodeIdentity } from '../transport.js'
import type { Handshake } from './handshake.js'
import type { HandshakeRefusal, Hello } from './hello.js'
import type { MessageSocket } from './message-socket.js'

export interface Connection {
  readonly socket: MessageSocket
  readonly incarnation: Incarnation
  /** The `losses` in the peer's hello. */
  readonly peerLosses: number
  readonly sinceMs: number
  /** When its first frame arrived, which proves that the peer had established it too. */
  firstFrameMs: number | undefined
}

export class MeshPeer {
  readonly nodeId: NodeId
  /** If undefined, we wait for the peer to dial us. */
  address: string | undefined
  connection: Connection | undefined
  /** The number of lost connections, including those that only the peer may have established. */
  losses = 0
  /** Dials since the last stable connection. */
  attempts = 0
  isDownPending = false
  /** The three phases of a dial: backoff, connect, handshake. At most one is set. */
  timer: Timer | undefined
  cancelDial: (() => void) | undefined
  handshake: Handshake | undefined

  constructor(nodeId: NodeId) {
    this.nodeId = nodeId
  }

  get isDialling(): boolean {
    return this.timer !== undefined || this.cancelDial !== undefined || this.handshake !== undefined
  }
}

/** Checks the peer's identity. `expected` is the dialled node, or 0 for an incoming connection. */
export function decideHello(own: NodeIdentity, hello: Hello, expected: NodeId): HandshakeRefusal | undefined {
  if (hello.role === 'one-shot' || hello.clusterId === '') {
    return { reason: 'not-ready', detail: 'the node does not belong to a cluster yet' }
  }
  if (hello.clusterId !== own.clusterId) {
    return { reason: 'cluster', detail: `cluster ${hello.clusterId} is not cluster ${own.clusterId}` }
  }
  if (hello.nodeId === own.nodeId) {
    return { reason: 'self', detail: `node ${own.nodeId} dialled itself, or a copy of it is running` }
  }
  const isWrong = (expected !== 0 && hello.nodeId !== expected) || hello.nodeId === 0
  if (isWrong || (hello.expectedNodeId !== 0 && hello.expectedNodeId !== own.nodeId)) {
    return { reason: 'wrong-node', detail: `nodes ${hello.nodeId} and ${own.nodeId} connected via a wrong address` }
  }
  return undefined
}

/**
 * Both nodes dial, so two connections can race. These rules make both keep the same one:
 *
 * 1. A node abandons its dial when it accepts a connection, and confirms no dial while it has one.
 * 2. If two confirmations cross, the connection dialled by the higher node id wins.
 * 3. A connection is replaced only if the peer has restarted, or has counted a loss since.
 *
 * An older incarnation is refused only while a newer one is connected. Otherwise
 * `PeerRollbackDetector` stops it after the handshake, because an unauthenticated refusal must
 * never stop a node.
 *
 * `acceptedMs` is when the acceptor got the socket. If the peer was already using its connection
 * then, rule 1 keeps it from confirming this dial, unless it has counted a loss. So the dial is no
 * race, and comes from a second process with the same identity.
 */
export function decideAdmission(
  ownNodeId: NodeId,
  peer: MeshPeer,
  hello: Hello,
  side: 'dialler' | 'acceptor',
  acceptedMs = Number.NEGATIVE_INFINITY,
): HandshakeRefusal | undefined {
  const { connection, handshake } = peer
  if (connection !== undefined && hello.incarnation < connection.incarnation) {
    return { reason: 'stale-incarnation', detail: `incarnation ${connection.incarnation} is connected` }
  }
  if (connection !== undefined && hello.incarnation === connection.incarnation) {
    const isLostThere = side === 'acceptor' && hello.losses > connection.peerLosses
    const isClone = connection.firstFrameMs !== undefined && connection.firstFrameMs < acceptedMs
    if (!isLostThere) return isClone ? cloneOf(hello.nodeId) : { reason: 'duplicate', detail: 'already connected' }
  }
  if (side === 'acceptor' && handshake?.hasConfirmed === true && ownNodeId > hello.nodeId) {
    const isSame = handshake.peer?.incarnation === hello.incarnation
    if (isSame) return { reason: 'duplicate', detail: 'the dial from the higher node id wins' }
  }
  return undefined
}

function cloneOf(nodeId: NodeId): HandshakeRefusal {
  const detail =
    `node ${nodeId} is already connected from another process, so its data directory was copied. ` +
    'Stop the copy. To add a node, start it with an empty directory'
  return { reason: 'clone', detail }
}
