import { X509Certificate } from 'node:crypto'
import type { TLSSocket } from 'node:tls'
import type { Clock, Timer } from '@cordillera/base'
import { isSignedBy } from './certificates.js'
import { HANDSHAKE_MS } from './tls-port-acceptor.js'

/** Gives a peer time to dial again before the node ends its next connection. */
const PAUSE_MS = 500
/** With `GRACE_MS`, this stays within the ten minutes that `keepOnly` promises. */
const SWEEP_MS_MAX = 8 * 60_000
/** As long as the longest timeout of a request, so that running requests can finish. */
const GRACE_MS = 60_000

/** The open connections whose other side showed a valid certificate. */
export class AuthenticatedConnections {
  readonly #clock: Clock
  readonly #open = new Map<TLSSocket, { readonly certificate: Buffer; end(): void }>()
  #timer: Timer | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** `end` asks the owner of the connection to close it. */
  add(socket: TLSSocket, end: () => void): void {
    const certificate = socket.getPeerCertificate()?.raw
    if (!socket.authorized || certificate === undefined) return
    this.#open.set(socket, { certificate, end })
    socket.once('close', () => this.#open.delete(socket))
  }

  /**
   * Within ten minutes, ends each connection whose certificate none of these CAs signed directly.
   * They end one at a time, so that a node does not lose all its links at once.
   */
  keepOnly(trusted: readonly X509Certificate[]): void {
    this.#timer?.cancel()
    // Running handshakes still trust the old CAs.
    this.#timer = this.#clock.after(HANDSHAKE_MS, () => {
      const sockets = [...this.#open.keys()]
      const pauseMs = Math.min(PAUSE_MS, SWEEP_MS_MAX / sockets.length)
      const next = (): void => {
        const socket = sockets.pop()
        if (socket !== undefined) this.#timer = this.#clock.after(this.#tryEnd(socket, trusted) ? pauseMs : 0, next)
      }
      next()
    })
  }

  close(): void {
    this.#timer?.cancel()
  }

  #tryEnd(socket: TLSSocket, trusted: readonly X509Certificate[]): boolean {
    const connection = this.#open.get(socket)
    if (connection === undefined) return false
    const certificate = new X509Certificate(connection.certificate)
    if (trusted.some((ca) => isSignedBy(certificate, ca))) return false
    const cut = this.#clock.after(GRACE_MS, () => socket.destroy())
    socket.once('close', () => cut.cancel())
    connection.end()
    return true
  }
}
