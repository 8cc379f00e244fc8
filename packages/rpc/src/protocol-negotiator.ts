import {
  CordilleraError,
  isClientId,
  isProtocol,
  type LocalProtocolVersion,
  type NodeId,
  Protocol,
  type Release,
} from '@cordillera/base'
import { malformed } from './codec/record.js'

/**
 * Decides which protocol one link writes, and which frames it may read (decision 0010).
 *
 * A node writes its own protocol to other nodes, so a frame's number is at least that of every
 * entry, block and snapshot in it. A process reads no frame above its own protocol. Therefore a
 * node stores nothing that is newer than its directory says.
 */
export class ProtocolNegotiator {
  /** Undefined until the peer's first record has arrived. */
  peerRelease: Release | undefined
  readonly #own: LocalProtocolVersion
  readonly #self: NodeId
  readonly #peer: NodeId
  #received: number = Protocol.first

  constructor(own: LocalProtocolVersion, self: NodeId, peer: NodeId) {
    this.#own = own
    this.#self = self
    this.#peer = peer
  }

  /** A link starts in the first protocol, so that any two releases can introduce themselves. */
  get written(): number {
    if (this.peerRelease === undefined) return Protocol.first
    if (isClientId(this.#self)) return this.#received
    const { current } = this.#own
    return isClientId(this.#peer) ? Math.min(current, this.peerRelease.newest) : current
  }

  /** Throws `CORRUPT` for a number that the peer must not use. */
  onFrame(protocol: number): 'read' | 'raise-first' | 'too-old' {
    const isAhead = protocol > this.#own.current
    if (isAhead && isClientId(this.#peer)) throw malformed('a client cannot raise the protocol')
    if (protocol > (this.peerRelease?.newest ?? Protocol.first)) throw malformed('unannounced protocol')
    if (protocol > this.#own.release.newest) return 'too-old'
    if (!isProtocol(protocol)) throw malformed('unknown protocol')
    if (isAhead) return 'raise-first'
    // A record that has waited in the backlog keeps its older protocol.
    this.#received = Math.max(this.#received, protocol)
    return 'read'
  }

  tooOld(): CordilleraError {
    const needed = this.peerRelease?.name
    return new CordilleraError('HANDSHAKE_REFUSED', {
      detail:
        `the cluster has finalized an upgrade that release ${this.#own.release.name} cannot follow. ` +
        `Start ${needed} on the same directory; node ${this.#peer} already runs it`,
      details: { reason: 'release', needed },
    })
  }
}
