import type { Socket } from 'node:net'
import {
  assertShorter,
  type Clock,
  type Logger,
  type LoopbackGuard,
  type MemoryBudget,
  type Random,
  type Tls,
} from '@cordillera/base'
import type { Authenticator } from '@cordillera/ranges'
import type { TransportHandlers } from '../transport.js'
import type { Address } from './address.js'
import type { ClientToken } from './client-login.js'
import type { ThrottledLogger } from './throttled-logger.js'

/** The limits and timeouts of a transport's connections. */
export interface TransportLimits {
  /** Unsent bytes per connection, above which `send` refuses. A lone frame may exceed it. */
  readonly queueBytesMax: number
  /** Timeout for connecting, and again for the handshake. */
  readonly handshakeMs: number
  /**
   * Concurrent incoming handshakes. The same limit applies to one-shot requests that await an
   * answer.
   */
  readonly handshakesMax: number
  /** Incoming connections of all kinds. */
  readonly connectionsMax: number
  /** Connected clients, as opposed to nodes. */
  readonly clientsMax: number
  /** The first redial is immediate. Later delays double from this value, and half is jitter. */
  readonly backoffMinMs: number
  readonly backoffMaxMs: number
  /** How long `close` waits for queued frames. */
  readonly closeMs: number
}

/** The default time for a handshake. TCP repeats a lost first packet after a second. */
const HANDSHAKE_MS = 3_000
/** How long the peer port waits for the headers of a request. */
export const HEADERS_TIMEOUT_MS = 5_000
// A node does not hang up on a peer that still waits for its handshake.
assertShorter(HANDSHAKE_MS, HEADERS_TIMEOUT_MS)

export const defaultTransportLimits: TransportLimits = {
  /** Four of the largest frames fit. */
  queueBytesMax: 64 * 1024 * 1024,
  handshakeMs: HANDSHAKE_MS,
  /** Any sender can start handshakes, so they get only a small part of the connections. */
  handshakesMax: 128,
  /** Each connection takes a file descriptor, which the disk needs too. */
  connectionsMax: 4_096,
  /** Far below `connectionsMax`, so that clients cannot keep peers out. */
  clientsMax: 1_024,
  backoffMinMs: 100,
  /** Bounds how long a node that has returned waits for its peers to dial it. */
  backoffMaxMs: 2_000,
  /** A healthy peer takes the frames sooner, and a dead one must not delay a stop. */
  closeMs: 500,
}

export interface WebSocketTransportOptions {
  /** Port 0 picks a free port. Clients omit this, because they only dial. */
  readonly listen?: Address
  readonly clock: Clock
  /** Used only for jitter. Randomly seeded by default. */
  readonly random?: Random
  readonly logger: Logger
  /** The `host:port` that other nodes dial, if it differs from `listen`. */
  readonly advertise?: string
  /** Encrypts all connections. Nodes must then show a `node` certificate. */
  readonly tls?: Tls<Socket> | undefined
  /** Without `tls`: refuses the connections of other users of the machine. */
  readonly loopbackGuard?: LoopbackGuard<Socket> | undefined
  /** With TLS, a sender without a `node` certificate may make only these one-shot requests. */
  readonly isAllowedForClients?: (body: Uint8Array) => boolean
  /** Makes clients log in. */
  readonly authenticator?: Authenticator | undefined
  /** A client's own login. It needs `tls`. */
  readonly token?: ClientToken | undefined
  /** The memory of the node's clients. */
  readonly budget?: MemoryBudget
  readonly limits?: Partial<TransportLimits>
}

export interface SocketDeps {
  readonly clock: Clock
  readonly limits: TransportLimits
  readonly log: ThrottledLogger
  readonly logger: Logger
  readonly handlers: TransportHandlers
}
