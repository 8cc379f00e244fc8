import { badRequest, type Cancellation, type Key, unpooledCopy, type Version } from '@cordillera/base'
import {
  expiryOfPut,
  type Fence,
  guardedBy,
  LONE_BATCH_LIMITS,
  type Mutation,
  type ReservationTicket,
  type ScanPage,
  type ScanPlan,
  userKeyBytes,
  type VersionedValue,
  withExpiry,
} from '@cordillera/ranges'
import { refuseBatch } from '../dispatch/refusals.js'
import { ReadSet, type ReadSpan } from './read-set.js'
import {
  coveredBy,
  TransactionWriteBuffer,
  type ViewedValue,
  type WriteBufferSnapshot,
} from './transaction-write-buffer.js'

export type Isolation = 'snapshot' | 'serializable'

export interface TransactionChange {
  /** The transaction's snapshot. */
  readonly at: Version
  /** Never empty, and at most one per key. */
  readonly mutations: readonly Mutation[]
  /** The commit fails if any of these has changed since the snapshot. */
  readonly reads: readonly ReadSpan[]
  /** Set if the transaction has reserved its keys. */
  readonly ticket?: ReservationTicket | undefined
  /** The commit fails with LOCK_LOST unless its version is below this. */
  readonly fence?: Fence | undefined
}

/** When a buffered value expires. See `WriteGuard`. */
export interface ValueExpiry {
  readonly ttlMs?: number | undefined
  readonly expiresAt?: Version | undefined
}

type ViewPlan = Omit<ScanPlan, 'at'>

/** Lets the caller of a single read abort it. */
export interface ReadCall {
  readonly cancellation?: Cancellation | undefined
}

export interface TransactionViewDeps {
  /** A snapshot that stays open until the transaction ends. */
  readonly at: Version
  readonly isolation: Isolation
  readonly get: (key: Key, at: Version, call?: ReadCall) => Promise<VersionedValue | undefined>
  readonly scan: (plan: ScanPlan, call?: ReadCall) => Promise<ScanPage>
}

/**
 * An interactive transaction's snapshot, with its own buffered writes on top. It takes no locks and
 * sends only reads. A serializable transaction also records its read set.
 */
export class TransactionView {
  readonly #deps: TransactionViewDeps
  readonly #reads = new ReadSet()
  readonly #buffer = new TransactionWriteBuffer()
  #hasEnded = false
  #bytes = 0

  constructor(deps: TransactionViewDeps) {
    this.#deps = deps
  }

  get at(): Version {
    return this.#deps.at
  }

  /** The writes so far, for reads that must not see later ones. */
  get written(): WriteBufferSnapshot {
    return this.#buffer.snapshot()
  }

  async get(key: Key, written?: WriteBufferSnapshot, call?: ReadCall): Promise<ViewedValue | undefined> {
    if (this.#buffer.has(key, written)) return this.#buffer.get(key, written)
    const { at, isolation, get } = this.#deps
    const found = await get(key, at, call)
    if (isolation === 'serializable') this.#reads.addKey(key, found !== undefined)
    return found
  }

  /** After a full page, `more` may be true although the transaction has deleted all other keys. */
  scan(plan: ViewPlan, written: WriteBufferSnapshot = this.written, call?: ReadCall): Promise<ScanPage> {
    return this.#buffer.scan(plan, written, (part) => this.#read(part, call))
  }

  write(key: Key, value: Uint8Array | undefined, lifetime?: ValueExpiry): void {
    this.writeAll([[key, value, lifetime]])
  }

  /**
   * Buffers all writes, or none if it throws BATCH_TOO_LARGE. Undefined deletes the key. It copies
   * the values, because a view would keep its whole buffer alive until the commit.
   */
  writeAll(
    writes: readonly (readonly [key: Key, value: Uint8Array | undefined, lifetime?: ValueExpiry | undefined])[],
  ): void {
    if (this.#hasEnded) {
      throw badRequest('the transaction has already ended; this write was not applied')
    }
    // Only the last write of a key counts.
    const changes = writes.length === 1 ? writes : new Map(writes.map(([key, value]) => [key, value]))
    let bytes = this.#bytes
    let operations = this.#buffer.writes.size
    for (const [key, value] of changes) {
      if (this.#buffer.has(key)) bytes -= bytesOf(key, this.#buffer.get(key)?.value)
      else operations++
      bytes += bytesOf(key, value)
    }
    // In a cluster, the commit applies the lower limits.
    const refusal = refuseBatch(operations, bytes, LONE_BATCH_LIMITS)
    if (refusal !== undefined) throw refusal
    for (const [key, value, { ttlMs, expiresAt } = {}] of writes) {
      // A time to live counts from the commit. Until then, reads see it counted from the snapshot.
      const written =
        value && withExpiry({ version: 0, value: unpooledCopy(value) }, expiryOfPut(this.at, ttlMs, expiresAt))
      this.#buffer.set(key, written && ttlMs !== undefined ? { ...written, ttlMs } : written)
    }
    this.#bytes = bytes
  }

  /**
   * Refuses further writes. Returns undefined if the transaction is read-only and needs no commit.
   */
  end(): TransactionChange | undefined {
    this.#hasEnded = true
    if (this.#buffer.writes.size === 0) return undefined
    const mutations: Mutation[] = []
    for (const [key, { value: written }] of this.#buffer.writes) {
      if (written === undefined) mutations.push({ kind: 'delete', key })
      else if (written.expiresAt === undefined) mutations.push({ kind: 'put', key, value: written.value })
      else mutations.push({ kind: 'put', key, value: written.value, ...guardedBy(lifetimeOf(written)) })
    }
    return { at: this.#deps.at, mutations, reads: this.#reads.spans }
  }

  async #read(plan: ViewPlan, call: ReadCall | undefined): Promise<ScanPage> {
    const { at, isolation, scan } = this.#deps
    const page = await scan({ ...plan, at }, call)
    if (isolation === 'serializable') this.#reads.addSpan(coveredBy(plan, page), page.entries)
    return page
  }
}

function lifetimeOf({ ttlMs, expiresAt }: ViewedValue): ValueExpiry {
  return ttlMs === undefined ? { expiresAt } : { ttlMs }
}

function bytesOf(key: Key, value: Uint8Array | undefined): number {
  return userKeyBytes(key) + (value?.length ?? 0)
}
