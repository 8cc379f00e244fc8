import { CordilleraError, type Key, keyAfter, type Version } from '@cordillera/base'
import {
  expiryOfPut,
  guardedBy,
  LONE_BATCH_LIMITS,
  type Mutation,
  type ScanPage,
  type ScanPlan,
  scanThrough,
  userKeyBytes,
  type VersionedValue,
  withExpiry,
} from '@cordillera/ranges'
import { ReadSet, type ReadSpan } from './read-set.js'
import { refuseBatch } from './refusals.js'

export type Isolation = 'snapshot' | 'serializable'

export interface TransactionChange {
  /** The transaction's snapshot. */
  readonly at: Version
  /** Never empty, and at most one per key. */
  readonly mutations: readonly Mutation[]
  /** The commit fails if any of these has changed since the snapshot. */
  readonly reads: readonly ReadSpan[]
}

/** Buffered writes, with version 0. Undefined marks a delete. */
export type Written = ReadonlyMap<Key, VersionedValue | undefined>

/** When a buffered value expires. See `WriteGuard`. */
export interface Lifetime {
  readonly ttlMs?: number | undefined
  readonly expiresAt?: Version | undefined
}

type ViewPlan = Omit<ScanPlan, 'at'>

export interface TransactionViewDeps {
  /** A snapshot that stays open until the transaction ends. */
  readonly at: Version
  readonly isolation: Isolation
  readonly get: (key: Key, at: Version) => Promise<VersionedValue | undefined>
  readonly scan: (plan: ScanPlan) => Promise<ScanPage>
}

/**
 * An interactive transaction's snapshot, with its own buffered writes on top. It takes no locks and
 * sends only reads. A serializable transaction also records its read set.
 */
export class TransactionView {
  readonly #deps: TransactionViewDeps
  readonly #reads = new ReadSet()
  #written = new Map<Key, VersionedValue | undefined>()
  readonly #lifetimes = new Map<Key, Lifetime>()
  #isShared = false
  #hasEnded = false
  #bytes = 0

  constructor(deps: TransactionViewDeps) {
    this.#deps = deps
  }

  get at(): Version {
    return this.#deps.at
  }

  /** The writes so far. Later writes do not change the returned map. */
  get written(): Written {
    this.#isShared = true
    return this.#written
  }

  async get(key: Key, written: Written = this.#written): Promise<VersionedValue | undefined> {
    if (written.has(key)) return written.get(key)
    const { at, isolation, get } = this.#deps
    const found = await get(key, at)
    if (isolation === 'serializable')
      this.#reads.add({ start: key, end: keyAfter(key), keys: found === undefined ? 0 : 1 })
    return found
  }

  scan(plan: ViewPlan, written: Written = this.written): Promise<ScanPage> {
    return scanThrough((part: ViewPlan) => this.#read(part), plan, written)
  }

  write(key: Key, value: Uint8Array | undefined, lifetime?: Lifetime): void {
    this.writeAll([[key, value, lifetime]])
  }

  /**
   * Buffers all writes, or none if it throws BATCH_TOO_LARGE. Undefined deletes the key. The values
   * must not change afterwards.
   */
  writeAll(
    writes: readonly (readonly [key: Key, value: Uint8Array | undefined, lifetime?: Lifetime | undefined])[],
  ): void {
    if (this.#hasEnded) {
      throw new CordilleraError('BAD_REQUEST', {
        detail: 'the transaction has already ended; this write was not applied',
      })
    }
    const changes = new Map(writes.map(([key, value]) => [key, value]))
    let bytes = this.#bytes
    let operations = this.#written.size
    for (const [key, value] of changes) {
      if (this.#written.has(key)) bytes -= bytesOf(key, this.#written.get(key)?.value)
      else operations++
      bytes += bytesOf(key, value)
    }
    // In a cluster, the commit applies the lower limits.
    const refusal = refuseBatch(operations, bytes, LONE_BATCH_LIMITS)
    if (refusal !== undefined) throw refusal
    if (this.#isShared) this.#written = new Map(this.#written)
    this.#isShared = false
    for (const [key, value, { ttlMs, expiresAt } = {}] of writes) {
      // A time to live counts from the commit. Until then, reads see it counted from the snapshot.
      const expiry = expiryOfPut(this.at, ttlMs, expiresAt)
      this.#written.set(key, value && withExpiry({ version: 0, value }, expiry))
      if (expiry === undefined) this.#lifetimes.delete(key)
      else this.#lifetimes.set(key, { ttlMs, expiresAt })
    }
    this.#bytes = bytes
  }

  /**
   * Refuses further writes. Returns undefined if the transaction is read-only and needs no commit.
   */
  end(): TransactionChange | undefined {
    this.#hasEnded = true
    if (this.#written.size === 0) return undefined
    const mutations = [...this.#written].map(([key, written]): Mutation => {
      return written === undefined
        ? { kind: 'delete', key }
        : { kind: 'put', key, value: written.value, ...guardedBy(this.#lifetimes.get(key) ?? {}) }
    })
    return { at: this.#deps.at, mutations, reads: this.#reads.spans }
  }

  async #read(plan: ViewPlan): Promise<ScanPage> {
    const { at, isolation, scan } = this.#deps
    const page = await scan({ ...plan, at })
    if (isolation === 'serializable') this.#reads.add({ ...coveredBy(plan, page), keys: page.entries.length })
    return page
  }
}

function coveredBy({ start, end, reverse }: ViewPlan, { entries, more }: ScanPage): { start: Key; end: Key | null } {
  if (!more) return { start, end }
  const last = entries[entries.length - 1]!.key
  return reverse ? { start: last, end } : { start, end: keyAfter(last) }
}

function bytesOf(key: Key, value: Uint8Array | undefined): number {
  return userKeyBytes(key) + (value?.length ?? 0)
}
