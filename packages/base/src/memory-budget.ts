import { assert } from './assert.js'
import type { Clock } from './clock.js'
import { CordilleraError } from './errors.js'

/**
 * Calls up to this size do not queue behind larger ones. A typical get or put fits, so bulk work
 * cannot hold it up.
 */
export const SMALL_CALL_BYTES = 16 * 1024
/** The part of a budget that one call may hold. The largest call still leaves room for others. */
const CALL_FRACTION = 1 / 2
/**
 * The part of a budget that waiting calls may hold together. It is small, because they can only go
 * on if running calls leave room for them.
 */
const WAITING_FRACTION = 1 / 8
/** The memory of a waiting call, besides what it holds. This limits their number. */
const WAITER_BYTES = 4 * 1024

/**
 * The rule for everything that users compete for: the *quota* of a user is twice as much as
 * stays free. So one user gets two thirds, two get two fifths each, and there is always room for
 * the next one. Source: Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory
 * packet switches".
 */
export function isWithinQuota(held: number, free: number): boolean {
  return held <= 2 * free
}

export function outOfMemory(): CordilleraError {
  return new CordilleraError('OVERLOADED', {
    detail: 'this node has no memory left for more requests; try again later, or ask another node',
  })
}

/** One level of the tree. Its counts include those of the levels below it. */
class MemoryCounter {
  bytes = 0
  /** The bytes of waiting calls, with {@link WAITER_BYTES} for each. */
  waitingBytes = 0
}

/**
 * The memory that the clients of a node may hold, as a tree of node, pool, user and call.
 *
 * A call that exceeds its user's quota waits. Waiting calls cannot deadlock: together they
 * hold at most an eighth of the budget, and none needs more than half. So each of them fits once
 * all other memory is released. See decision 0002.
 */
export class MemoryBudget extends MemoryCounter {
  readonly pools = new Map<string, MemoryPool>()
  /** The users with waiting calls. */
  readonly waiting = new Set<UserMemory>()

  constructor(
    readonly clock: Clock,
    readonly bytesMax: number,
  ) {
    super()
  }

  /** Creates the pool at its first use. It may hold at most `part` of the budget. */
  pool(name: string, part = 1): MemoryPool {
    if (!this.pools.has(name)) this.pools.set(name, new MemoryPool(this, Math.floor(this.bytesMax * part)))
    return this.pools.get(name)!
  }
}

/** Without logins, everybody is the user `undefined`. */
type User = string | number | undefined

/**
 * The memory for one kind of use, such as watches. A user has a separate quota in each pool.
 */
export class MemoryPool extends MemoryCounter {
  /** Calls that had to wait, and calls that were refused instead or waited in vain. */
  readonly stats = { delayed: 0, refused: 0 }
  /** Only users who hold memory or wait for it. */
  readonly users = new Map<User, UserMemory>()

  constructor(
    readonly node: MemoryBudget,
    readonly bytesMax: number,
  ) {
    super()
  }

  get callBytesMax(): number {
    return Math.floor(this.bytesMax * CALL_FRACTION)
  }

  /**
   * The call is not counted while it holds at most `exemptBytes`, so it works even if the budget is
   * used up. The caller must limit the number of such calls, usually to one per connection.
   */
  open(user: User, exemptBytes = 0): MemoryReservation {
    return new MemoryReservation(this, user, exemptBytes)
  }
}

/** The memory that one user holds in one pool, and the calls that wait for more. */
class UserMemory extends MemoryCounter {
  /** Waiting calls, oldest first. Each function ends its wait if there is room. */
  readonly small = new Set<() => boolean>()
  readonly large = new Set<() => boolean>()
}

/** The memory of one call or stream. Once it is closed, it holds nothing and takes nothing. */
export class MemoryReservation {
  readonly pool: MemoryPool
  readonly #user: User
  readonly #exemptBytes: number
  #bytes = 0
  #isClosed = false
  /** One function for each wait. It ends the wait with an error. */
  #waits: Set<(error: CordilleraError) => void> | undefined

  constructor(pool: MemoryPool, user: User, exemptBytes: number) {
    this.pool = pool
    this.#user = user
    this.#exemptBytes = exemptBytes
  }

  get bytes(): number {
    return this.#bytes
  }

  /** Holds `more` bytes if that needs no wait. A large call may double even while others wait. */
  tryHold(more: number): boolean {
    if (this.#isClosed) return false
    const total = this.#bytes + more
    if (more > 0 && total > this.#exemptBytes) {
      const userMemory = this.pool.users.get(this.#user)
      const isNew = this.#bytes <= SMALL_CALL_BYTES || more > this.#bytes
      const mustQueue = isNew && userMemory !== undefined && queueFor(userMemory, total).size > 0
      if (mustQueue || !this.fits(more)) return false
    }
    this.charge(more)
    return true
  }

  /**
   * Holds `more` bytes, and waits for room until `deadlineMs`, which may be infinite. Rejects with
   * - OVERLOADED at the deadline, or at once if the waiting calls would hold too much;
   * - BATCH_TOO_LARGE if the call can never fit;
   * - CLOSED if this is closed first.
   */
  async hold(more: number, deadlineMs: number): Promise<void> {
    if (this.tryHold(more)) return
    if (this.#isClosed) throw new CordilleraError('CLOSED')
    const { pool } = this
    if (this.#bytes + more > pool.callBytesMax) {
      // The caller may be on another machine, and cannot know how this node was started.
      const raise = 'give the node more with "cordillera start --memory-mib" or the option "memoryMiB"'
      const detail = `the request needs more memory than this node has; divide it, or ${raise}`
      throw new CordilleraError('BATCH_TOO_LARGE', { detail })
    }
    const waitingBytes = this.#bytes + WAITER_BYTES
    if (this.#isFair('waitingBytes', waitingBytes, WAITING_FRACTION)) return this.#wait(more, waitingBytes, deadlineMs)
    pool.stats.refused++
    throw outOfMemory()
  }

  /**
   * Runs a read that learns its size as it goes, and reports each further amount to `count`. That
   * throws if there is no room. The read then gives everything back, waits for twice as much, and
   * runs again. So it must be safe to repeat. Rejects like {@link hold}, or with the read's error.
   */
  async holdGrowing<T>(deadlineMs: number, read: (count: (more: number) => void) => Promise<T>): Promise<T> {
    let held = 0
    for (;;) {
      let used = 0
      let refusal: CordilleraError | undefined
      const count = (more: number): void => {
        used += more
        if (refusal === undefined && this.tryHold(Math.max(0, used - held))) held = Math.max(held, used)
        else {
          refusal ??= outOfMemory()
          throw refusal
        }
      }
      try {
        const result = await read(count)
        this.release(Math.max(0, held - used))
        return result
      } catch (error) {
        if (refusal === undefined || error !== refusal) throw error
      }
      this.release(held)
      held = Math.max(used, Math.min(2 * Math.max(used, held), this.pool.callBytesMax - this.#bytes))
      await this.hold(held, deadlineMs)
    }
  }

  /** Counts memory that is already taken, even if there is no room. */
  charge(more: number): void {
    if (this.#isClosed) return
    assert(this.#bytes + more >= 0, 'a call releases only what it holds')
    const counted = this.#counted(more)
    this.#bytes += more
    if (counted !== 0) this.#add('bytes', counted)
    if (counted < 0) this.#wake()
  }

  /** By default everything. */
  release(bytes = this.#bytes): void {
    this.charge(-bytes)
  }

  /** Rejects the waits with CLOSED, so that a call whose client has left holds up no other. */
  cancelWaits(): void {
    if (this.#waits !== undefined) for (const fail of this.#waits) fail(new CordilleraError('CLOSED'))
  }

  /** Ends all waits, and releases everything. Idempotent. */
  close(): void {
    this.cancelWaits()
    this.release()
    this.#isClosed = true
  }

  #wait(more: number, waitingBytes: number, deadlineMs: number): Promise<void> {
    const { node, stats } = this.pool
    const userMemory = this.#add('waitingBytes', waitingBytes)
    const queue = queueFor(userMemory, this.#bytes + more)
    this.#waits ??= new Set()
    const waits = this.#waits
    stats.delayed++
    return new Promise((resolve, reject) => {
      const leave = (): void => {
        timer?.cancel()
        queue.delete(tryStart)
        waits.delete(fail)
        this.#add('waitingBytes', -waitingBytes)
        if (userMemory.waitingBytes === 0) node.waiting.delete(userMemory)
      }
      const tryStart = (): boolean => {
        if (!this.fits(more)) return false
        this.charge(more)
        leave()
        resolve()
        return true
      }
      const fail = (error: CordilleraError): void => {
        if (error.code === 'OVERLOADED') stats.refused++
        leave()
        reject(error)
        this.#wake()
      }
      const leftMs = deadlineMs - node.clock.now()
      const timer = Number.isFinite(leftMs)
        ? node.clock.after(Math.max(0, leftMs), () => fail(outOfMemory()))
        : undefined
      queue.add(tryStart)
      waits.add(fail)
      node.waiting.add(userMemory)
    })
  }

  #wake(): void {
    for (const { small, large } of this.pool.node.waiting) {
      for (const tryStart of small) if (!tryStart()) break
      for (const tryStart of large) if (!tryStart()) break
    }
  }

  /** Whether the user's quota has room for `more` bytes. Ignores the calls that wait. */
  fits(more: number): boolean {
    return this.#bytes + more <= this.pool.callBytesMax && this.#isFair('bytes', this.#counted(more), 1)
  }

  /**
   * Applies {@link isWithinQuota} to a count that may reach `part` of the pool and of the node.
   */
  #isFair(count: keyof MemoryCounter, more: number, part: number): boolean {
    const { pool } = this
    const free = Math.min(pool.bytesMax * part - pool[count], pool.node.bytesMax * part - pool.node[count])
    return isWithinQuota((pool.users.get(this.#user)?.[count] ?? 0) + more, free - more)
  }

  #add(count: keyof MemoryCounter, more: number): UserMemory {
    const { pool } = this
    const userMemory = pool.users.get(this.#user) ?? new UserMemory()
    userMemory[count] += more
    pool[count] += more
    pool.node[count] += more
    if (userMemory.bytes + userMemory.waitingBytes === 0) pool.users.delete(this.#user)
    else pool.users.set(this.#user, userMemory)
    return userMemory
  }

  /** How much the user's memory grows if this call grows by `more`. */
  #counted(more: number): number {
    const total = this.#bytes + more
    return (total > this.#exemptBytes ? total : 0) - (this.#bytes > this.#exemptBytes ? this.#bytes : 0)
  }
}

function queueFor(userMemory: UserMemory, callBytes: number): Set<() => boolean> {
  return callBytes <= SMALL_CALL_BYTES ? userMemory.small : userMemory.large
}
