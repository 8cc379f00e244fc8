import type { Buffer } from 'node:buffer'
import { isWithinQuota, type MemoryReservation, type NodeId } from '@cordillera/base'
import type { Login } from '@cordillera/ranges'
import type { ClientMemoryBudget } from '../client-memory-budget.js'
import type { RelayedClient } from '../transport.js'
import type { ClientOrigin } from './client-relay.js'
import { checkFrame } from './frame-checksum.js'
import type { HandshakeRefusal, Hello } from './hello.js'
import type { MessageSocket } from './message-socket.js'
import type { SocketDeps } from './options.js'

/** Returns a function that ends the connection. */
export type StartRelay = (memory: MemoryReservation, onEnded: () => void) => () => void

/** A connection that this node relays takes two sockets. */
const RELAY_SLOTS = 2

/**
 * Incoming connections from clients. They use the same handlers as nodes, but a client is never
 * dialled, and is forgotten when it disconnects. The connections that this node relays to other
 * nodes share the slots and the budget.
 */
export class ClientSockets {
  readonly #deps: SocketDeps
  readonly #budget: ClientMemoryBudget
  readonly #sockets = new Map<NodeId, MessageSocket>()
  readonly #logins = new Map<NodeId, Login>()
  /** The clients that have come through other nodes. */
  readonly #relayed = new Map<NodeId, RelayedClient>()
  /** The function that ends each connection that this node relays, and its user. */
  readonly #relays = new Map<() => void, string | undefined>()
  /** Clients whose `onDown` is still pending. */
  readonly #ended = new Set<NodeId>()
  #isClosed = false

  constructor(deps: SocketDeps, budget: ClientMemoryBudget) {
    this.#budget = budget
    this.#deps = deps
  }

  decideAdmission(newcomer?: Login, slots = 1): HandshakeRefusal | undefined {
    if (this.#isClosed) return { reason: 'closing', detail: 'the node is closing' }
    while (!this.#hasSlots(newcomer?.user, slots)) {
      // A client with a revoked token may stay to log in again, but not at the expense of others.
      const [revoked] = [...this.#logins].find(([, login]) => !login.isValid) ?? []
      if (revoked === undefined) return { reason: 'overloaded', detail: 'too many clients are connected' }
      this.disconnect(revoked, 'the token is no longer valid')
    }
    return undefined
  }

  /** Returns false, and starts nothing, if there is no room. */
  tryAddRelay(login: Login | undefined, start: StartRelay): boolean {
    if (this.decideAdmission(login, RELAY_SLOTS) !== undefined) return false
    const memory = this.#budget.pool.open(login?.user)
    const end = start(memory, () => {
      this.#relays.delete(end)
      memory.close()
    })
    this.#relays.set(end, login?.user)
    return true
  }

  relayedClients(): RelayedClient[] {
    return [...this.#relayed.values()]
  }

  #hasSlots(user: string | undefined, slots: number): boolean {
    const free = this.#deps.limits.clientsMax - this.#sockets.size - RELAY_SLOTS * this.#relays.size - slots
    if (user === undefined) return free >= 0
    const direct = [...this.#logins.values()].filter((login) => login.user === user)
    const relayed = [...this.#relays.values()].filter((other) => other === user)
    return isWithinQuota(direct.length + RELAY_SLOTS * relayed.length, free)
  }

  onEstablished(
    socket: MessageSocket,
    hello: Hello,
    login: Login | undefined,
    { address, through }: ClientOrigin,
  ): void {
    const { handlers, logger, clock } = this.#deps
    const { nodeId: client, incarnation } = hello
    this.#end(client, 'replaced')
    this.#reportDown(client)
    this.#sockets.set(client, socket)
    if (login !== undefined) this.#logins.set(client, login)
    if (through.length > 0) this.#relayed.set(client, { address, sinceMs: clock.now() })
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
    logger.debug('client-connected', { client, remote: socket.remote, through })
    handlers.onUp(client, incarnation)
  }

  loginOf(client: NodeId): Login | undefined {
    return this.#logins.get(client)
  }

  send(client: NodeId, frame: Uint8Array): boolean {
    const account = this.#budget.accountOf(client)
    const { length } = frame
    const onSent = (): void => account?.onSent(length)
    if (!this.#sockets.get(client)?.sendFrame(frame, this.#deps.limits.queueBytesMax, onSent)) return false
    account?.addUnsent(length)
    return true
  }

  bytesRead(client: NodeId): number {
    return this.#sockets.get(client)?.bytesRead ?? 0
  }

  disconnect(client: NodeId, reason: string): void {
    this.#end(client, reason)
    this.#deps.clock.defer(() => this.#reportDown(client))
  }

  /** Closes gracefully. The listener destroys sockets that take too long. */
  close(): void {
    this.#isClosed = true
    for (const socket of this.#sockets.values()) socket.close()
    for (const end of this.#relays.keys()) end()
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
    this.#relayed.delete(client)
    this.#budget.close(client)
    this.#ended.add(client)
    this.#deps.logger.debug('client-gone', { client, reason })
    socket.refuse(reason)
  }

  #reportDown(client: NodeId): void {
    if (this.#ended.delete(client)) this.#deps.handlers.onDown(client)
  }
}
