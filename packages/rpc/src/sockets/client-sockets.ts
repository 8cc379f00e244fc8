import type { Buffer } from 'node:buffer'
import type { NodeId } from '@cordillera/base'
import type { Login } from '@cordillera/ranges'
import type { ClientBudget } from '../client-budget.js'
import { checkFrame } from './frame-checksum.js'
import type { Hello, Refusal } from './hello.js'
import type { MessageSocket } from './message-socket.js'
import type { SocketDeps } from './options.js'

/**
 * Incoming connections from clients. They use the same handlers as nodes, but a client is never
 * dialled, and is forgotten when it disconnects.
 */
export class ClientSockets {
  readonly #deps: SocketDeps
  readonly #budget: ClientBudget
  readonly #sockets = new Map<NodeId, MessageSocket>()
  readonly #logins = new Map<NodeId, Login>()
  /** Clients whose `onDown` is still pending. */
  readonly #ended = new Set<NodeId>()
  #isClosed = false

  constructor(deps: SocketDeps, budget: ClientBudget) {
    this.#budget = budget
    this.#deps = deps
  }

  decideAdmission(newcomer?: Login): Refusal | undefined {
    if (this.#isClosed) return { reason: 'closing', detail: 'the node is closing' }
    if (this.#sockets.size < this.#deps.limits.clientsMax) return undefined
    // A client with a revoked token may stay to log in again, but not at the expense of others.
    for (const [client, login] of this.#logins) {
      if (login.isValid) continue
      this.disconnect(client, 'the token is no longer valid')
      return undefined
    }
    const greedier = newcomer?.user === undefined ? undefined : this.#budget.findGreedier(newcomer.user)
    if (greedier !== undefined) {
      this.disconnect(greedier, 'the user has too many connections')
      return undefined
    }
    return { reason: 'overloaded', detail: 'too many clients are connected' }
  }

  onEstablished(socket: MessageSocket, { nodeId: client, incarnation }: Hello, login: Login | undefined): void {
    const { handlers, logger } = this.#deps
    this.#end(client, 'replaced')
    this.#reportDown(client)
    this.#sockets.set(client, socket)
    if (login !== undefined) this.#logins.set(client, login)
    socket.allow(Number.POSITIVE_INFINITY)
    const account = this.#budget.open(client, login?.user, (isPaused) => socket.setPaused(isPaused))
    socket.meter((bytes) => account.onBytes(bytes))
    socket.listen({
      onMessage: (frame) => {
        account.onFrameComplete()
        this.#onFrame(client, frame)
      },
      onClose: () => {
        this.#end(client, '')
        this.#reportDown(client)
      },
    })
    logger.debug('client-connected', { client, remote: socket.remote })
    handlers.onUp(client, incarnation)
  }

  loginOf(client: NodeId): Login | undefined {
    return this.#logins.get(client)
  }

  send(client: NodeId, frame: Uint8Array): boolean {
    const account = this.#budget.accountOf(client)
    const { length } = frame
    const onSent = (): void => account?.onSent(length)
    if (!this.#sockets.get(client)?.sendFrame(frame, this.#deps.limits.clientQueueBytesMax, onSent)) return false
    account?.addUnsent(length)
    return true
  }

  disconnect(client: NodeId, reason: string): void {
    this.#end(client, reason)
    this.#deps.clock.defer(() => this.#reportDown(client))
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
      this.#deps.log.warn('client-frame-corrupt', `${client}`, { client, error: String(error) })
      this.disconnect(client, String(error))
      return
    }
    this.#deps.handlers.onFrame(client, frame)
  }

  #end(client: NodeId, reason: string): void {
    const socket = this.#sockets.get(client)
    if (socket === undefined) return
    this.#sockets.delete(client)
    this.#logins.delete(client)
    this.#budget.close(client)
    this.#ended.add(client)
    this.#deps.logger.debug('client-gone', { client, reason })
    socket.refuse(reason)
  }

  #reportDown(client: NodeId): void {
    if (this.#ended.delete(client)) this.#deps.handlers.onDown(client)
  }
}
