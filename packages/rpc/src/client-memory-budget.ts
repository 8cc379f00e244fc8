import {
  type Clock,
  MemoryBudget,
  type MemoryPool,
  type MemoryReservation,
  type NodeId,
  requestSlab,
  SMALL_CALL_BYTES,
  STALLED_CLIENT_MS,
  WRITE_BYTES_MAX,
} from '@cordillera/base'
import { requestCost, waitingCost } from './client-costs.js'
import type { LinkMemoryPolicy, RequestServer } from './link-memory-policy.js'
import type { RangeRequest } from './range-request.js'
import type { StreamId } from './send-backlog.js'

/**
 * The least that a read reserves for its reply. A usual reply fits, and needs no second
 * reservation.
 */
const REPLY_BYTES_MIN = 64 * 1024
/** A request carries no deadline. After this wait it is refused, and its router decides. */
const WAIT_MS = 10_000

/** The state that all connections of a user share. */
interface User {
  readonly name: string | NodeId
  /** The size of recent replies. It rises at once and falls slowly. */
  replyBytes: number
  /** Connections in the middle of a large frame, oldest first. */
  readonly receivers: Set<ClientMemoryAccount>
}

/**
 * The accounts of the peer port's clients in the node's `MemoryBudget`. Limits per connection would
 * multiply with the number of clients.
 */
export class ClientMemoryBudget {
  readonly pool: MemoryPool
  readonly #users = new Map<string | undefined, User>()
  readonly #accounts = new Map<NodeId, ClientMemoryAccount>()

  /** The default is for tests, and for processes that serve no clients. */
  constructor(clock: Clock, budget = new MemoryBudget(clock, 256 << 20)) {
    this.pool = budget.pool('peer')
  }

  /** Without a `name`, the connection is a user of its own. */
  open(client: NodeId, name: string | undefined, setPaused: (isPaused: boolean) => void): ClientMemoryAccount {
    this.close(client)
    const user = this.#users.get(name) ?? { name: name ?? client, replyBytes: REPLY_BYTES_MIN, receivers: new Set() }
    if (name !== undefined) this.#users.set(name, user)
    const account = new ClientMemoryAccount(this.pool, user, setPaused)
    this.#accounts.set(client, account)
    return account
  }

  accountOf(client: NodeId): ClientMemoryAccount | undefined {
    return this.#accounts.get(client)
  }

  /** Memory for the watches of a client or a node. It outlasts their connection. */
  openWatch(peer: NodeId): MemoryReservation {
    return this.pool.node.pool('watch').open(this.accountOf(peer)?.user.name ?? peer)
  }

  close(client: NodeId): void {
    this.#accounts.get(client)?.close()
    this.#accounts.delete(client)
  }
}

/** The memory of one client connection: an arriving frame, requests, and unsent replies. */
export class ClientMemoryAccount implements LinkMemoryPolicy {
  readonly user: User
  pausedFor: LinkMemoryPolicy['pausedFor']
  /** Runs when {@link bypassesWindow} may have become true. */
  onDrained = (): void => {}
  readonly #pool: MemoryPool
  /** Nothing waits for more room than this, so the largest request can start on a busy node. */
  readonly #waitBytesMax: number
  readonly #setPaused: (isPaused: boolean) => void
  readonly #waiting = new Set<MemoryReservation>()
  readonly #arriving: MemoryReservation
  /** The part of `#arriving` that came in earlier frames, as fragments of one record. */
  #fragmentBytes = 0
  readonly #unsent: MemoryReservation
  /** The part of `#unsent` that the socket has. */
  #socketBytes = 0
  #stalledMs = 0

  constructor(pool: MemoryPool, user: User, setPaused: (isPaused: boolean) => void) {
    this.user = user
    this.#pool = pool
    this.#waitBytesMax = Math.floor(pool.bytesMax / 4)
    this.#setPaused = setPaused
    this.#arriving = pool.open(user.name, SMALL_CALL_BYTES)
    this.#unsent = pool.open(user.name, SMALL_CALL_BYTES)
  }

  /** Small replies cannot be refused. True if clients let them pile up far beyond the budget. */
  get isOverflowing(): boolean {
    return this.#unsent.bytes > SMALL_CALL_BYTES && this.#pool.bytes > 1.25 * this.#pool.bytesMax
  }

  get bypassesWindow(): boolean {
    return this.pausedFor !== undefined && this.#socketBytes < WRITE_BYTES_MAX
  }

  openCall(): MemoryReservation {
    return this.#pool.open(this.user.name)
  }

  /** Counts bytes of an incomplete frame, and pauses the socket if there is no room for more. */
  onBytes(bytes: number): void {
    this.#setArriving(this.#arriving.bytes + bytes)
    this.#updatePause()
  }

  onFrameComplete(): void {
    this.#setArriving(this.#fragmentBytes)
  }

  onFragments(bytes: number): void {
    this.#fragmentBytes = bytes
    this.#setArriving(bytes)
  }

  onQueued(bytes: number): void {
    this.#unsent.charge(bytes + this.#socketBytes - this.#unsent.bytes)
  }

  /** Counts a frame that the socket has accepted, until {@link onSent}. */
  addUnsent(bytes: number): void {
    this.#socketBytes += bytes
    this.#unsent.charge(bytes)
  }

  onSent(bytes: number): void {
    this.#stalledMs = 0
    this.addUnsent(-bytes)
    if (this.pausedFor === undefined) return
    this.#updatePause()
    this.onDrained()
  }

  /** A client can send pongs without reading, so silence alone would not free its replies. */
  tick(elapsedMs: number): boolean {
    this.#updatePause()
    this.#stalledMs = this.#unsent.bytes > 0 ? this.#stalledMs + elapsedMs : 0
    return this.#stalledMs < STALLED_CLIENT_MS
  }

  admit(callId: number, request: RangeRequest, server: RequestServer): void {
    const memory = this.openCall()
    const bytes = this.#costOf(request)
    // A connection can always run one modest request, such as the renewal of a lease.
    const isAlone =
      server.isIdle && bytes <= REPLY_BYTES_MIN + SMALL_CALL_BYTES && this.#unsent.bytes <= SMALL_CALL_BYTES
    if (isAlone || memory.tryHold(Math.min(bytes, this.#waitBytesMax))) {
      memory.charge(bytes - memory.bytes)
      server.serve(callId, request, memory)
      return
    }
    // A view would keep the whole frame in memory.
    const copy = request.kind === 'write' ? { ...request, block: requestSlab.copy(request.block) } : request
    void this.#serveLater(callId, copy, server, memory)
  }

  async #serveLater(
    callId: number,
    request: RangeRequest,
    server: RequestServer,
    memory: MemoryReservation,
  ): Promise<void> {
    const deadlineMs = this.#pool.node.clock.now() + WAIT_MS
    const missingBytes = (): number => Math.min(this.#costOf(request), this.#waitBytesMax) - memory.bytes
    this.#waiting.add(memory)
    // At least one byte must be missing, or the request would start without room.
    memory.charge(Math.min(waitingCost(request), missingBytes() - 1))
    try {
      // The user's replies may grow meanwhile. Closing empties `memory`, so the next `hold` rejects.
      while (missingBytes() > 0) await memory.hold(missingBytes(), deadlineMs)
    } catch {
      memory.close()
      return server.refuse(callId)
    } finally {
      this.#waiting.delete(memory)
    }
    memory.charge(this.#costOf(request) - memory.bytes)
    server.serve(callId, request, memory)
  }

  maySend(_stream: StreamId, bytes: number, memory = this.openCall()): boolean {
    const { user } = this
    user.replyBytes = Math.max(REPLY_BYTES_MIN, bytes, Math.floor(user.replyBytes * 0.95))
    const missingBytes = Math.min(bytes, this.#waitBytesMax) - memory.bytes
    if (bytes <= SMALL_CALL_BYTES || missingBytes <= 0 || memory.fits(missingBytes)) return true
    this.#pool.stats.refused++
    return false
  }

  /** Drops waiting requests. Running ones count until they finish. */
  close(): void {
    for (const memory of [...this.#waiting, this.#arriving, this.#unsent]) memory.close()
    this.#setArriving(0)
    this.#updatePause()
  }

  /** The size of a reply is known only afterwards, so a read reserves that of the recent ones. */
  #costOf(request: RangeRequest): number {
    return requestCost(request) + ('keys' in request || request.kind === 'scan' ? this.user.replyBytes : 0)
  }

  #setArriving(bytes: number): void {
    const { receivers } = this.user
    this.#arriving.charge(bytes - this.#arriving.bytes)
    if (this.#arriving.bytes > SMALL_CALL_BYTES) receivers.add(this)
    else if (receivers.delete(this)) for (const other of receivers) other.#updatePause()
  }

  #updatePause(): void {
    const wasPaused = this.pausedFor !== undefined
    const isInTheWay = this.#unsent.bytes > SMALL_CALL_BYTES && !this.openCall().fits(1)
    this.pausedFor = isInTheWay ? 'replies' : this.#mayContinueFrame() ? undefined : 'frame'
    if (wasPaused !== (this.pausedFor !== undefined)) this.#setPaused(!wasPaused)
  }

  /**
   * Large frames leave room for the request that one of them becomes, and for the chunks that
   * arrive before a pause. A user's oldest frame continues, or frames could wait for each other.
   */
  #mayContinueFrame(): boolean {
    if (this.#arriving.bytes <= SMALL_CALL_BYTES || this.openCall().fits(this.#pool.bytesMax / 3)) return true
    const [oldest] = this.user.receivers
    return oldest === this && this.#pool.node.bytes < this.#pool.node.bytesMax
  }
}
