import { isIP, type Socket } from 'node:net'
import { connect, type TLSSocket } from 'node:tls'
import { isDeepStrictEqual } from 'node:util'
import {
  type Clock,
  EXPIRY_WARNING_MS,
  isoTime,
  type Logger,
  type Timer,
  type Tls,
  type TlsAcceptorOptions,
} from '@cordillera/base'
import type { CertificateReport } from '@cordillera/node'
import { messageOf } from '../errors.js'
import { AuthenticatedConnections } from './authenticated-connections.js'
import { commonName, expiryMs } from './certificates.js'
import { type Credentials, checkTlsFiles, dialOptions, readTlsFiles, type TlsRole } from './tls-directory.js'
import { TlsPortAcceptor } from './tls-port-acceptor.js'

/** Polling also notices the symbolic links that Kubernetes swaps. A watcher would miss them. */
const RELOAD_MS = 2_000
/** The check runs every `RELOAD_MS`, but an expiry is days away when the warnings begin. */
const WARN_AGAIN_MS = 24 * 3_600_000

export interface ReloadingTlsDeps {
  readonly role: TlsRole
  readonly clock: Clock
  readonly logger: Logger
}

/** TLS with the latest valid files of a directory. */
export class ReloadingTls implements Tls<Socket> {
  readonly #deps: ReloadingTlsDeps
  readonly #acceptors: TlsPortAcceptor[] = []
  readonly #connections: AuthenticatedConnections
  #credentials: Credentials
  #reloadError: string | null = null
  #warnedAtMs = Number.NEGATIVE_INFINITY
  #timer: Timer | undefined
  #isClosed = false

  /** Rejects with `CONFIG_INVALID`. Holds no resources until {@link start}. */
  static async load(directory: string, deps: ReloadingTlsDeps): Promise<ReloadingTls> {
    return new ReloadingTls(checkTlsFiles(await readTlsFiles(directory), deps.role, deps.clock.wallMs()), deps)
  }

  private constructor(credentials: Credentials, deps: ReloadingTlsDeps) {
    this.#credentials = credentials
    this.#deps = deps
    this.#connections = new AuthenticatedConnections(deps.clock)
  }

  /** Keeps reloading the directory until {@link close}. */
  start(): void {
    if (this.#isClosed) return
    this.#warnOfExpiry()
    this.#timer = this.#deps.clock.after(RELOAD_MS, () => void this.reload().then(() => this.start()))
  }

  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
    this.#connections.close()
  }

  connect(host: string, port: number, socketOptions?: object): Socket {
    const socket = connect({
      ...socketOptions,
      host,
      port,
      ...(isIP(host) === 0 && { servername: host }),
      ...dialOptions(this.#credentials),
    })
    return socket.once('secureConnect', () => this.#connections.add(socket, () => socket.destroy()))
  }

  createAcceptor(options: TlsAcceptorOptions<Socket>): TlsPortAcceptor {
    const onSecure = (socket: TLSSocket): void => {
      this.#connections.add(socket, () => options.onDistrusted(socket))
      options.onSecure(socket)
    }
    const { connectionsMax, protocols } = options
    const acceptor = new TlsPortAcceptor(this.#credentials, this.#deps.clock, connectionsMax, onSecure, protocols)
    this.#acceptors.push(acceptor)
    return acceptor
  }

  /** Describes the certificate in use. Null for a client without one. */
  report(): CertificateReport | null {
    const { path, trusted } = this.#credentials
    const [own] = path
    if (own === undefined) return null
    return {
      serial: own.serialNumber,
      issuer: commonName(own.issuer),
      expiresAtMs: Math.min(...path.map(expiryMs)),
      trusts: trusted.map(({ subject }) => commonName(subject)),
      reloadError: this.#reloadError,
    }
  }

  /** Never rejects. If the files are invalid, the previous ones stay in use. */
  async reload(): Promise<void> {
    const { role, clock, logger } = this.#deps
    try {
      const files = await readTlsFiles(this.#credentials.files.directory)
      if (this.#isClosed) return
      if (!isDeepStrictEqual(files, this.#credentials.files)) this.#use(checkTlsFiles(files, role, clock.wallMs()))
      this.#reloadError = null
    } catch (error) {
      const detail = messageOf(error)
      if (detail !== this.#reloadError) logger.warn('certificates-rejected', { detail })
      this.#reloadError = detail
    }
  }

  #use(next: Credentials): void {
    const hasLostCa = this.#credentials.trusted.some(({ raw }) => !next.trusted.some((ca) => ca.raw.equals(raw)))
    for (const acceptor of this.#acceptors) acceptor.setCredentials(next)
    this.#credentials = next
    this.#reloadError = null
    this.#deps.logger.info('certificates-reloaded', { ...this.report() })
    if (hasLostCa) this.#connections.keepOnly(next.trusted)
  }

  #warnOfExpiry(): void {
    const { clock, logger } = this.#deps
    const atMs = Math.min(...this.#credentials.path.map(expiryMs))
    if (atMs - clock.wallMs() > EXPIRY_WARNING_MS || clock.now() - this.#warnedAtMs < WARN_AGAIN_MS) return
    this.#warnedAtMs = clock.now()
    logger.warn('certificate-expires', { expiresAt: isoTime(atMs), next: 'cordillera cert renew' })
  }
}
