import type { Socket } from 'node:net'
import { createServer, type Server, type TLSSocket } from 'node:tls'
import { type Clock, errorKinds, TLS_UPGRADE, type TlsAcceptor } from '@cordillera/base'
import { HandshakeQueue } from './handshake-queue.js'
import type { Credentials } from './tls-directory.js'

/** A handshake takes a few round trips. A silent client holds one of the turns for this long. */
export const HANDSHAKE_MS = 3_000
/** Over three times `HANDSHAKE_MS`, so that a connection outlasts silent ones ahead of it. */
const WAIT_MS = 10_000
/** The first byte of every TLS connection. */
const HANDSHAKE_RECORD = 22

/**
 * Runs the TLS handshakes for the connections of one port. `node:https` would start a handshake
 * before we can count it, and cannot tell a plain client what is wrong.
 */
export class TlsPortAcceptor implements TlsAcceptor<Socket> {
  /** It never listens. The port hands it each connection. */
  readonly #server: Server
  readonly #clock: Clock
  readonly #queue: HandshakeQueue
  /** By {@link endpointsOf}, which a TLS socket shares with its TCP socket. */
  readonly #pending = new Map<string, { readonly tcp: Socket; finish(): void }>()

  constructor(
    { options }: Credentials,
    clock: Clock,
    connectionsMax: number,
    onSecure: (socket: TLSSocket) => void,
    protocols?: readonly string[],
  ) {
    this.#clock = clock
    this.#queue = new HandshakeQueue(clock, connectionsMax)
    // The port decides what to allow without a valid certificate, and can say why it refuses.
    const policy = { requestCert: true, rejectUnauthorized: false, ALPNProtocols: protocols?.slice() }
    this.#server = createServer({ ...options, ...policy }, (socket) => {
      socket.on('error', () => socket.destroy())
      const pending = this.#pending.get(endpointsOf(socket))
      pending?.finish()
      if (pending === undefined) socket.destroy()
      else onSecure(socket)
    })
    this.#server.on('tlsClientError', (_, socket) => socket.destroy())
  }

  /** Applies to new connections. */
  setCredentials({ options }: Credentials): void {
    this.#server.setSecureContext(options)
  }

  accept(tcp: Socket): void {
    const address = tcp.remoteAddress ?? ''
    const endpoints = endpointsOf(tcp)
    const drop = (): void => void tcp.destroy()
    let timer = this.#clock.after(WAIT_MS, drop)
    let first: Buffer | undefined
    let hasStarted = false
    // A socket reports that its client has left only once its bytes have been taken.
    tcp.once('data', (bytes: Buffer) => {
      tcp.pause()
      if (hasStarted) this.#onFirstBytes(tcp, bytes)
      else first = bytes
    })
    const start = (): void => {
      hasStarted = true
      timer.cancel()
      timer = this.#clock.after(HANDSHAKE_MS, drop)
      if (first !== undefined && !tcp.destroyed) this.#onFirstBytes(tcp, first)
      first = undefined
    }
    const finish = (): void => {
      timer.cancel()
      tcp.off('end', drop).off('close', finish)
      this.#pending.delete(endpoints)
      this.#queue.remove(address, start)
    }
    this.#pending.set(endpoints, { tcp, finish })
    tcp.on('error', drop).on('end', drop).on('close', finish)
    if (!this.#queue.tryAdd(address, start)) drop()
  }

  close(): void {
    for (const { tcp } of this.#pending.values()) tcp.destroy()
  }

  #onFirstBytes(tcp: Socket, first: Buffer): void {
    if (first[0] === HANDSHAKE_RECORD) {
      tcp.unshift(first)
      this.#server.emit('connection', tcp)
    } else {
      tcp.resume().end(plainRefusal())
    }
  }
}

function endpointsOf({ remoteAddress, remotePort, localAddress }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress}`
}

function plainRefusal(): string {
  const detail = 'this port requires TLS; use https://, or pass --tls-dir'
  const body = JSON.stringify({ ...errorKinds.BAD_REQUEST, code: 'BAD_REQUEST', detail })
  const content = `Content-Type: application/problem+json\r\nContent-Length: ${body.length}`
  return `HTTP/1.1 400 Bad Request\r\nConnection: close\r\nUpgrade: ${TLS_UPGRADE}\r\n${content}\r\n\r\n${body}`
}
