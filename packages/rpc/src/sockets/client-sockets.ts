import type { Buffer } from 'node:buffer'
import type { Clock, Logger, NodeId } from '@cordillera/base'
import type { TransportHandlers } from '../transport-port.js'
import { checkFrame, sealFrame } from './frame-checksum.js'
import type { Hello, Refusal } from './hello.js'
import type { MessageSocket } from './message-socket.js'
import type { TransportLimits } from './options.js'
import type { QuietLog } from './quiet-log.js'

export interface ClientSocketsParts {
  readonly clock: Clock
  readonly limits: TransportLimits
  readonly log: QuietLog
  readonly logger: Logger
  readonly handlers: TransportHandlers
}

/**
 * Incoming connections from clients. They use the same handlers as nodes, but a client is never
 * dialled, and is forgotten when it disconnects.
 */
export class ClientSockets {
  readonly #parts: ClientSocketsParts
  readonly #sockets = new Map<NodeId, MessageSocket>()
  /** Clients whose `onDown` is still pending. */
  readonly #ended = new Set<NodeId>()
  #isClosed = false

  constructor(parts: ClientSocketsParts) {
    this.#parts = parts
  }

  decideAdmission(): Refusal | undefined {
    if (this.#isClosed) return { reason: 'closing', detail: 'the node is closing' }
    if (this.#sockets.size < this.#parts.limits.clientsMax) return undefined
    return { reason: 'overloaded', detail: 'as many clients are connected as may be' }
  }

  onEstablished(socket: MessageSocket, { nodeId: client, incarnation }: Hello): void {
    const { handlers, logger } = this.#parts
    this.#end(client, 'replaced')
    this.#sayDown(client)
    this.#sockets.set(client, socket)
    socket.allow(Number.POSITIVE_INFINITY)
    socket.listen({
      onMessage: (frame) => this.#onFrame(client, frame),
      onClose: () => {
        this.#end(client, '')
        this.#sayDown(client)
      },
    })
    logger.debug('client-connected', { client, remote: socket.remote })
    handlers.onUp(client, incarnation)
  }

  send(client: NodeId, frame: Uint8Array): boolean {
    const socket = this.#sockets.get(client)
    if (socket === undefined || !socket.isOpen) return false
    const { queuedBytes } = socket
    if (queuedBytes > 0 && queuedBytes + frame.length > this.#parts.limits.clientQueueBytesMax) return false
    sealFrame(frame)
    socket.send(frame)
    return true
  }

  disconnect(client: NodeId, reason: string): void {
    this.#end(client, reason)
    this.#parts.clock.defer(() => this.#sayDown(client))
  }

  /** Closes gracefully. The listener destroys sockets that take too long. */
  close(): void {
    this.#isClosed = true
    for (const socket of this.#sockets.values()) socket.close()
  }

  #onFrame(client: NodeId, frame: Buffer): void {
    try {
      checkFrame(frame)
    } catch (error) {
      this.#parts.log.warn('client-frame-corrupt', `${client}`, { client, error: String(error) })
      this.disconnect(client, String(error))
      return
    }
    this.#parts.handlers.onFrame(client, frame)
  }

  #end(client: NodeId, reason: string): void {
    const socket = this.#sockets.get(client)
    if (socket === undefined) return
    this.#sockets.delete(client)
    this.#ended.add(client)
    this.#parts.logger.debug('client-gone', { client, reason })
    socket.refuse(reason)
  }

  #sayDown(client: NodeId): void {
    if (this.#ended.delete(client)) this.#parts.handlers.onDown(client)
  }
}
