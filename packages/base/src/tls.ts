/** TLS as the ports of a node see it. The `runtime` package implements it. */
export interface Tls<Socket> {
  /** Connects to a node. The socket fails unless the other side shows a `node` certificate. */
  connect(host: string, port: number, socketOptions?: object): Socket
  createAcceptor(options: TlsAcceptorOptions<Socket>): TlsAcceptor<Socket>
}

export interface TlsAcceptorOptions<Socket> {
  /** The port's limit. Connections that wait for a handshake may use only a part of it. */
  readonly connectionsMax: number
  /** The protocols to offer by ALPN, the preferred one first. */
  readonly protocols?: readonly string[]
  /** The connection is encrypted, but anybody may have opened it. See {@link certificateName}. */
  onSecure(socket: Socket): void
  /** The CA of the connection's certificate was removed. It has a minute to close. */
  onDistrusted(socket: Socket): void
}

export interface TlsAcceptor<Socket> {
  accept(tcp: Socket): void
  /** Ends the connections that have not finished their handshake. */
  close(): void
}

export type CertificateName = 'node' | 'admin'

interface SecureSocket {
  readonly authorized?: boolean
  readonly authorizationError?: unknown
  isSessionReused(): boolean
  getPeerCertificate(): { readonly subject?: { readonly CN?: unknown } } | null
}

/**
 * The name in the other side's certificate, if a trusted CA signed it. Undefined for a socket
 * without TLS. This parses the certificate, so call it once per connection.
 */
export function certificateName(socket: object): CertificateName | undefined {
  const secure = socket as SecureSocket
  // Node.js calls a resumed connection authorized even without a certificate (nodejs/node#35317).
  if (secure.authorized !== true || secure.isSessionReused()) return undefined
  // Several common names arrive as an array.
  const name = secure.getPeerCertificate()?.subject?.CN
  return name === 'node' || name === 'admin' ? name : undefined
}

/** OpenSSL's reason for rejecting the other side's certificate, such as `CERT_HAS_EXPIRED`. */
export function certificateError(socket: object): string | undefined {
  const { authorizationError } = socket as SecureSocket
  return authorizationError ? String(authorizationError) : undefined
}

/** Explains the error of an outgoing TLS connection, if it is a mistake in the configuration. */
export function tlsMistake(error: Error, socket: object): { reason: string; detail: string } | undefined {
  if (certificateError(socket) !== undefined) {
    const detail = `its certificate is not trusted: ${error.message.split(';')[0]}; compare both sides with cordillera cert show`
    return { reason: 'certificate', detail }
  }
  if (!/wrong version number|packet length too long/.test(error.message)) return undefined
  return { reason: 'no-tls', detail: 'it answered without TLS; use --tls-dir on both sides or on neither' }
}

/** A port with TLS sends this `Upgrade` header in its answer to a plain request. */
export const TLS_UPGRADE = 'TLS/1.3'

/**
 * The log, `doctor` and the alert warn this long before a certificate expires. A person may have to
 * renew it, so the warning allows for weeks of absence.
 */
export const EXPIRY_WARNING_MS = 30 * 24 * 3_600_000
