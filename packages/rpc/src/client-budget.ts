import type { NodeId } from '@cordillera/base'

/** Frames and replies up to this size pass even if there is no room, so that small calls work. */
const SMALL_BYTES = 32 * 1024
/** A login that holds less than this may take all the free memory for one large item. */
const IDLE_BYTES = 1 << 20
/**
 * One large value can take more than the whole budget. So a login may hold {@link IDLE_BYTES} until
 * all logins hold this many budgets.
 */
const OVERDRAFT = 1.5
/** The least that a read reserves for its reply. */
const REPLY_BYTES_MIN = 64 * 1024

/** The part of the budget that all connections of one login hold. */
class Share {
  bytes = 0
  waitingBytes = 0
  running = 0
  /** The size of recent replies. It rises at once and falls slowly. */
  replyBytes = REPLY_BYTES_MIN
  /** Connections in the middle of a large frame, oldest first. */
  readonly receivers = new Set<ClientAccount>()
  /** Connections with waiting requests. They take turns. */
  readonly waiters = new Set<ClientAccount>()

  constructor(readonly name: string | NodeId) {}
}

interface WaitingRequest {
  /** The cost while it runs. */
  readonly bytes: number
  /** The cost while it waits. */
  readonly waitingBytes: number
  readonly isRead: boolean
  readonly start: (reservedBytes: number) => void
}

/**
 * The memory that the clients of one port may hold: frames that are arriving, requests that wait or
 * run, and unsent replies. Traffic between nodes is never charged. See decision 0011.
 *
 * A login may hold as much as stays free (a dynamic threshold). So one login gets half of the
 * budget, two get a third each, and there is room for the next one.
 */
export class ClientBudget {
  readonly bytesMax: number
  readonly stats = { bytes: 0, delayed: 0, refused: 0 }
  /** Accounts that have stopped reading from their sockets. */
  readonly paused = new Set<ClientAccount>()
  /** Shares with waiting requests. */
  readonly waiting = new Set<Share>()
  readonly #defer: (run: () => void) => void
  readonly #shares = new Map<string | NodeId, Share>()
  readonly #accounts = new Map<NodeId, ClientAccount>()
  #isWaking = false

  constructor(bytesMax: number, defer: (run: () => void) => void) {
    this.bytesMax = bytesMax
    this.#defer = defer
  }

  /** Without a `user`, the connection gets a share of its own. */
  open(client: NodeId, user: string | undefined, setPaused: (isPaused: boolean) => void): ClientAccount {
    this.close(client)
    // Requests outlive their connection, so a user's share stays. Reconnecting must not reset it.
    const share = this.#shares.get(user ?? client) ?? new Share(user ?? client)
    if (user !== undefined) this.#shares.set(user, share)
    const account = new ClientAccount(this, share, setPaused)
    this.#accounts.set(client, account)
    return account
  }

  accountOf(client: NodeId): ClientAccount | undefined {
    return this.#accounts.get(client)
  }

  close(client: NodeId): void {
    this.#accounts.get(client)?.close()
    this.#accounts.delete(client)
  }

  /** The newest connection of a user with at least two connections more than `user`. */
  findGreedier(user: string): NodeId | undefined {
    const counts = new Map<string | NodeId, number>()
    let [most, found] = [0, 0]
    for (const [client, { share }] of this.#accounts) {
      const count = (counts.get(share.name) ?? 0) + 1
      counts.set(share.name, count)
      if (count > most) [most, found] = [count, client]
    }
    return most > (counts.get(user) ?? 0) + 1 ? found : undefined
  }

  /** Lets waiting work continue on a later turn, never from within a handler. */
  wakeLater(): void {
    if (this.#isWaking || this.paused.size + this.waiting.size === 0) return
    this.#isWaking = true
    this.#defer(this.#wake)
  }

  readonly #wake = (): void => {
    this.#isWaking = false
    for (const share of this.waiting) {
      // An account that starts a request moves to the end of the set, and is visited again.
      for (const account of share.waiters) account.startNext()
      if (share.waiters.size === 0) this.waiting.delete(share)
    }
    for (const account of this.paused) account.updatePause()
  }
}

/** The memory of one client connection. */
export class ClientAccount {
  readonly share: Share
  /** Grows whenever the client takes a frame. */
  sentFrames = 0
  readonly #budget: ClientBudget
  readonly #setPaused: (isPaused: boolean) => void
  readonly #queue: WaitingRequest[] = []
  #arrivingBytes = 0
  /** The part of `#arrivingBytes` that came in earlier frames, as pieces of one record. */
  #pieceBytes = 0
  #unsentBytes = 0
  #isClosed = false

  constructor(budget: ClientBudget, share: Share, setPaused: (isPaused: boolean) => void) {
    this.#budget = budget
    this.share = share
    this.#setPaused = setPaused
  }

  /** True if unsent replies take memory that other requests need. */
  get isInTheWay(): boolean {
    return this.#unsentBytes > SMALL_BYTES && !this.#hasRoom(IDLE_BYTES, 1)
  }

  get isPaused(): boolean {
    return this.#budget.paused.has(this)
  }

  /** Small replies cannot be refused. True if this client lets them pile up far beyond the budget. */
  get isOverflowing(): boolean {
    const { stats, bytesMax } = this.#budget
    return stats.bytes > (OVERDRAFT + 0.25) * bytesMax && this.#unsentBytes > SMALL_BYTES
  }

  /** Counts bytes of an incomplete frame, and pauses the socket if there is no room for more. */
  onBytes(bytes: number): void {
    if (this.#isClosed) return
    this.#arrivingBytes += bytes
    this.#add(bytes)
    if (this.#arrivingBytes > SMALL_BYTES) this.share.receivers.add(this)
    this.updatePause()
  }

  onFrameComplete(): void {
    // A frame may bring one more piece, which must not cost the record its place among the receivers.
    if (this.#arrivingBytes > SMALL_BYTES && this.#pieceBytes <= SMALL_BYTES) this.share.receivers.delete(this)
    this.#add(this.#pieceBytes - this.#arrivingBytes)
    this.#arrivingBytes = this.#pieceBytes
  }

  /** Takes the size of a record's pieces so far. They count as an incomplete frame. */
  onPieces(bytes: number): void {
    if (this.#isClosed) return
    this.#pieceBytes = bytes
    this.onFrameComplete()
    if (bytes > SMALL_BYTES) this.share.receivers.add(this)
  }

  addUnsent(bytes: number): void {
    if (this.#isClosed) return
    this.#unsentBytes += bytes
    this.#add(bytes)
  }

  onSent(bytes: number): void {
    this.sentFrames++
    this.addUnsent(-bytes)
  }

  /** Starts a request unless it must wait. Returns the bytes to pass to {@link finish}, or 0. */
  tryStart(bytes: number, isRead: boolean): number {
    return this.#queue.length === 0 ? this.#tryReserve(bytes, isRead) : 0
  }

  /** Calls `start` once there is room, unless the connection closes. False if too much is waiting. */
  tryQueue(request: WaitingRequest): boolean {
    const { share } = this
    const { stats, bytesMax, waiting } = this.#budget
    const isFull = share.waitingBytes >= bytesMax / 8 || stats.bytes >= OVERDRAFT * bytesMax
    if (this.#isClosed || isFull) return this.#refuse()
    stats.delayed++
    this.#queue.push(request)
    share.waitingBytes += request.waitingBytes
    this.#add(request.waitingBytes)
    waiting.add(share)
    share.waiters.add(this)
    return true
  }

  startNext(): void {
    const { share } = this
    const next = this.#queue[0]
    if (next === undefined) return
    const reserved = this.#tryReserve(next.bytes, next.isRead, next.waitingBytes)
    if (reserved === 0) return
    this.#queue.shift()
    share.waitingBytes -= next.waitingBytes
    share.waiters.delete(this)
    if (this.#queue.length > 0) share.waiters.add(this)
    next.start(reserved)
  }

  finish(reservedBytes: number): void {
    this.share.running--
    this.#add(-reservedBytes)
  }

  /** Replies may go further than requests, so that finished work is rarely thrown away. */
  admitsReply(bytes: number): boolean {
    const { share } = this
    share.replyBytes = Math.max(REPLY_BYTES_MIN, bytes, Math.floor(share.replyBytes * 0.95))
    return bytes <= SMALL_BYTES || this.#hasRoom(bytes, 2) || this.#refuse()
  }

  /**
   * For memory that a call leaves behind. It counts until {@link release}, even after a close. A
   * reply may go as far as in {@link admitsReply}, or the requests could leave no room for it.
   */
  tryHold(bytes: number, isReply = false): boolean {
    if (!this.#hasRoom(bytes, isReply ? 2 : 1)) return this.#refuse()
    this.#add(bytes)
    return true
  }

  release(bytes: number): void {
    this.#add(-bytes)
  }

  updatePause(): void {
    const { paused } = this.#budget
    const mustPause = !this.#isClosed && (this.isInTheWay || !this.#mayContinueFrame())
    if (mustPause === paused.has(this)) return
    if (mustPause) paused.add(this)
    else paused.delete(this)
    this.#setPaused(mustPause)
  }

  /** Drops waiting requests. Running ones count until they finish. */
  close(): void {
    this.onPieces(0)
    this.addUnsent(-this.#unsentBytes)
    this.#isClosed = true
    for (const { waitingBytes } of this.#queue.splice(0)) {
      this.share.waitingBytes -= waitingBytes
      this.#add(-waitingBytes)
    }
    this.share.waiters.delete(this)
    this.updatePause()
  }

  /** The oldest frame of a login continues, or incomplete frames could wait for each other. */
  #mayContinueFrame(): boolean {
    if (this.#arrivingBytes <= SMALL_BYTES || this.#hasRoom(0, 1)) return true
    const [oldest] = this.share.receivers
    return oldest === this && this.#budget.stats.bytes < this.#budget.bytesMax
  }

  /** A login can always run one request, so that none is too large to ever start. */
  #tryReserve(bytes: number, isRead: boolean, chargedBytes = 0): number {
    const { share } = this
    const { stats, bytesMax } = this.#budget
    const reserved = bytes + (isRead ? share.replyBytes : 0)
    const isAlone = share.running === 0 && this.#unsentBytes <= SMALL_BYTES
    const mayRunAlone = isAlone && (bytes <= SMALL_BYTES || stats.bytes - share.waitingBytes < bytesMax)
    if (!mayRunAlone && !this.#hasRoom(reserved - chargedBytes, 1)) return 0
    share.running++
    this.#add(reserved - chargedBytes)
    return reserved
  }

  /** Whether the login would hold at most `factor` times the memory that stays free. */
  #hasRoom(more: number, factor: number): boolean {
    const { stats, bytesMax } = this.#budget
    const free = bytesMax - stats.bytes - more
    const { bytes } = this.share
    if (bytes + more <= IDLE_BYTES) return stats.bytes + more <= OVERDRAFT * bytesMax
    return bytes + more <= factor * free || (bytes < IDLE_BYTES && free >= 0)
  }

  #add(bytes: number): void {
    this.share.bytes += bytes
    this.#budget.stats.bytes += bytes
    if (bytes < 0) this.#budget.wakeLater()
  }

  #refuse(): false {
    this.#budget.stats.refused++
    return false
  }
}
