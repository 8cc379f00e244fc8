import {
  assert,
  badRequest,
  type Cancellation,
  isPromise,
  type Key,
  requestSlab,
  Slab,
  unpooledCopy,
  type Version,
} from '@cordillera/base'
import {
  type Addition,
  addToCounter,
  COUNTER_BYTES_MAX,
  expiryOfPut,
  type Fence,
  guardedBy,
  hasBounds,
  joinAdditions,
  LONE_BATCH_LIMITS,
  type Mutation,
  type ReservationTicket,
  type ScanEntry,
  type ScanPage,
  type ScanPlan,
  type Span,
  userKeyBytes,
  type VersionedValue,
  withExpiry,
} from '@cordillera/ranges'
import { failedAddition, overwrittenBound } from '../commit/failed-additions.js'
import { refuseBatch } from '../dispatch/refusals.js'
import type { CountPlan } from '../scans/count-span.js'
import { BufferedKeyCounter } from './buffered-key-counter.js'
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

/** A value, an addition to a counter, or undefined for a delete. */
export type BufferedChange = Uint8Array | Addition | undefined

/** Takes the place and the room of a sum that is not known yet. */
const UNKNOWN_SUM = new Uint8Array(COUNTER_BYTES_MAX)

/**
 * The first values stay in the slab of requests, because a buffer of its own costs more than the rest
 * of a small write. Each may keep one buffer of that slab alive.
 */
const UNCOPIED_VALUES_MAX = 8
/** After this many keys, small values share buffers, because a buffer each would double the memory. */
const OWN_BUFFERS_MAX = 1_024
const SHARED_VALUE_BYTES_MAX = 64

const NO_EXPIRY: ValueExpiry = {}

interface ResolvedWrite {
  readonly key: Key
  readonly written: ViewedValue | undefined
}

type ViewPlan = Omit<ScanPlan, 'at'>

/** Lets the caller of a single read abort it. */
export interface ReadCall {
  readonly cancellation?: Cancellation | undefined
}

/** A read that needs no wait may return its result at once. */
export type ReadResult<Value> = Value | undefined | Promise<Value | undefined>

export interface TransactionViewDeps {
  /** A snapshot that stays open until the transaction ends. */
  readonly at: Version
  readonly isolation: Isolation
  readonly get: (key: Key, at: Version, call?: ReadCall) => ReadResult<VersionedValue>
  readonly scan: (plan: ScanPlan, call?: ReadCall) => Promise<ScanPage>
  /** Only for a transaction that counts. */
  readonly count?: ((plan: CountPlan, call?: ReadCall) => Promise<number>) | undefined
}

/**
 * An interactive transaction's snapshot, with its own buffered writes on top. It takes no locks and
 * sends only reads. It records its read set, which a serializable transaction validates.
 */
export class TransactionView {
  readonly #deps: TransactionViewDeps
  readonly #reads = new ReadSet()
  readonly #buffer = new TransactionWriteBuffer()
  #counter: BufferedKeyCounter | undefined
  #slab: Slab | undefined
  #hasAdded = false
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
    return await this.read(key, written, call)
  }

  /** Like {@link get}, but makes no promise if the host makes none. */
  read(key: Key, written?: WriteBufferSnapshot, call?: ReadCall): ReadResult<ViewedValue> {
    if (!this.#buffer.has(key, written)) return this.#getStored(key, call)
    const own = this.#buffer.get(key, written)
    return own?.addition === undefined ? own : this.#readSum(key, own, call)
  }

  /** After a full page, `more` may be true although the transaction has deleted all other keys. */
  async scan(plan: ViewPlan, written: WriteBufferSnapshot = this.written, call?: ReadCall): Promise<ScanPage> {
    const page = await this.#buffer.scan(plan, written, (part) => this.#read(part, call))
    if (!this.#hasAdded) return page
    const withSum = async (entry: ScanEntry & ViewedValue): Promise<ScanEntry> => {
      if (entry.addition === undefined) return entry
      const sum = await this.#readSum(entry.key, entry, call)
      return { ...sum, key: entry.key, value: plan.values ? sum.value : entry.value }
    }
    return { ...page, entries: await Promise.all(page.entries.map(withSum)) }
  }

  /** The number of entries that {@link scan} would return. It reads the whole span. */
  async count(span: Span, written: WriteBufferSnapshot = this.written, call?: ReadCall): Promise<number> {
    const { at, count, scan } = this.#deps
    assert(count !== undefined, 'the host of the transaction can count')
    const stored = await count({ at, start: span.start, end: span.end }, call)
    this.#reads.addCount(span, stored)
    this.#counter ??= new BufferedKeyCounter(this.#buffer)
    return stored + (await this.#counter.netChange(span, written, (page) => scan({ at, ...page }, call)))
  }

  write(key: Key, change: BufferedChange, lifetime?: ValueExpiry): void {
    this.#bufferAll([this.#resolve(key, change, lifetime)])
  }

  /**
   * Buffers all writes, or none if the batch is too large or an addition fails. It copies the
   * values, because a view would keep its whole buffer alive until the commit.
   */
  writeAll(writes: readonly (readonly [key: Key, change: BufferedChange, lifetime?: ValueExpiry | undefined])[]): void {
    const resolved = new Map<Key, ResolvedWrite>()
    for (const [key, change, lifetime] of writes)
      resolved.set(key, this.#resolve(key, change, lifetime, resolved.get(key)))
    this.#bufferAll([...resolved.values()])
  }

  /** `earlier` is a write of the key that the buffer does not have yet. */
  #resolve(key: Key, change: BufferedChange, lifetime = NO_EXPIRY, earlier?: ResolvedWrite): ResolvedWrite {
    if (this.#hasEnded) throw badRequest('the transaction has already ended; this write was not applied')
    if (change === undefined || !('by' in change)) {
      const replaced = this.#hasAdded ? (earlier ? earlier.written : this.#buffer.get(key))?.addition : undefined
      if (replaced !== undefined && hasBounds(replaced)) throw overwrittenBound()
      return { key, written: change && this.#valueOf(change, lifetime) }
    }
    this.#hasAdded = true
    if (earlier === undefined && !this.#buffer.has(key))
      return { key, written: { ...this.#valueOf(UNKNOWN_SUM, lifetime), addition: change } }
    return { key, written: this.#addTo(earlier ? earlier.written : this.#buffer.get(key), key, change, lifetime) }
  }

  /** The keys are distinct. */
  #bufferAll(writes: readonly ResolvedWrite[]): void {
    let bytes = this.#bytes
    let operations = this.#buffer.writes.size
    for (const { key, written } of writes) {
      if (this.#buffer.has(key)) bytes -= bytesOf(key, this.#buffer.get(key)?.value)
      else operations++
      bytes += bytesOf(key, written?.value)
    }
    // In a cluster, the commit applies the lower limits.
    const refusal = refuseBatch(operations, bytes, LONE_BATCH_LIMITS)
    if (refusal !== undefined) throw refusal
    const mayPin = operations <= UNCOPIED_VALUES_MAX
    for (const { key, written } of writes) {
      const mustCopy =
        written !== undefined && written.addition === undefined && !(mayPin && requestSlab.holds(written.value))
      this.#buffer.set(key, mustCopy ? { ...written, value: this.#copyOf(key, written.value) } : written)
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
      else if (written.addition !== undefined) {
        // The function may have acted on what it read, so at any isolation the first committer wins.
        const guard = this.#reads.has(key) ? { notAfter: this.at } : undefined
        const { by, min, max } = written.addition
        mutations.push({ kind: 'add', key, by, ttlMs: written.ttlMs, min, max, guard })
      } else if (written.expiresAt === undefined) mutations.push({ kind: 'put', key, value: written.value })
      else mutations.push({ kind: 'put', key, value: written.value, ...guardedBy(lifetimeOf(written)) })
    }
    return { at: this.at, mutations, reads: this.#deps.isolation === 'serializable' ? this.#reads.spans : [] }
  }

  /** Only a key's first value goes into the slab, so that overwritten ones cannot pile up there. */
  #copyOf(key: Key, value: Uint8Array): Uint8Array {
    const isShared = this.#buffer.writes.size >= OWN_BUFFERS_MAX && value.length <= SHARED_VALUE_BYTES_MAX
    if (!isShared || this.#buffer.has(key)) return unpooledCopy(value)
    this.#slab ??= new Slab()
    return this.#slab.copy(value)
  }

  /** A time to live counts from the commit. Until then, reads see it counted from the snapshot. */
  #valueOf(value: Uint8Array, { ttlMs, expiresAt }: ValueExpiry): ViewedValue {
    const written = withExpiry({ version: 0, value }, expiryOfPut(this.at, ttlMs, expiresAt))
    return ttlMs === undefined ? written : { ...written, ttlMs }
  }

  /** The time to live counts only if the addition creates the key. */
  #addTo(earlier: ViewedValue | undefined, key: Key, later: Addition, lifetime: ValueExpiry): ViewedValue {
    if (earlier?.addition === undefined) {
      const value = sumOf(key, earlier, later)
      return earlier === undefined ? this.#valueOf(value, lifetime) : { ...earlier, value }
    }
    const addition = joinAdditions(earlier.addition, later)
    if (addition === undefined) throw failedAddition('not-an-integer', { storedKey: key })
    return { ...earlier, addition }
  }

  async #readSum(key: Key, { addition, ttlMs }: ViewedValue, call: ReadCall | undefined): Promise<ViewedValue> {
    const stored = await this.#getStored(key, call)
    return this.#valueOf(sumOf(key, stored, addition!), stored ?? { ttlMs })
  }

  #getStored(key: Key, call: ReadCall | undefined): ReadResult<VersionedValue> {
    const found = this.#deps.get(key, this.at, call)
    return isPromise(found) ? found.then((later) => this.#noteRead(key, later)) : this.#noteRead(key, found)
  }

  #noteRead(key: Key, found: VersionedValue | undefined): VersionedValue | undefined {
    this.#reads.addKey(key, found !== undefined)
    return found
  }

  async #read(plan: ViewPlan, call: ReadCall | undefined): Promise<ScanPage> {
    const page = await this.#deps.scan({ ...plan, at: this.at }, call)
    this.#reads.addSpan(coveredBy(plan, page), page.entries)
    return page
  }
}

function sumOf(key: Key, old: VersionedValue | undefined, addition: Addition): Uint8Array {
  const sum = addToCounter(old, addition)
  if (typeof sum === 'string') throw failedAddition(sum, { storedKey: key })
  return sum
}

function lifetimeOf({ ttlMs, expiresAt }: ViewedValue): ValueExpiry {
  return ttlMs === undefined ? { expiresAt } : { ttlMs }
}

function bytesOf(key: Key, value: Uint8Array | undefined): number {
  return userKeyBytes(key) + (value?.length ?? 0)
}
