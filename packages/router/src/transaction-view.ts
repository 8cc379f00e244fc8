import { CordilleraError, type Key, keyAfter, type Version } from '@cordillera/base'
import {
  BATCH_BYTES_MAX,
  type Mutation,
  type ScanPage,
  type ScanPlan,
  scanThrough,
  type VersionedValue,
} from '@cordillera/ranges'
import { ReadSet, type ReadSpan } from './read-set.js'

/**
 * What an interactive transaction sees, and is to change: its snapshot, and over it what it has written so far, which
 * nobody else sees.
 *
 * Nothing is locked, and nothing leaves this process but reads. A serializable transaction also remembers what it has
 * read.
 */
export type Isolation = 'snapshot' | 'serializable'

/** What a transaction wants to commit. */
export interface TransactionChange {
  /** The snapshot that it has read. */
  readonly at: Version
  /** One a key, and one at least. */
  readonly mutations: readonly Mutation[]
  /** Must hold what they held at the snapshot. */
  readonly reads: readonly ReadSpan[]
}

/** By key; undefined: deleted. Their versions are 0: nobody knows them yet. */
export type Written = ReadonlyMap<Key, VersionedValue | undefined>

export type ViewPlan = Omit<ScanPlan, 'at'>

export interface TransactionViewParts {
  /** Open until the transaction has ended. */
  readonly at: Version
  readonly isolation: Isolation
  /** What a snapshot sees of one key. */
  readonly get: (key: Key, at: Version) => Promise<VersionedValue | undefined>
  readonly scan: (plan: ScanPlan) => Promise<ScanPage>
}

export class TransactionView {
  readonly #parts: TransactionViewParts
  readonly #reads = new ReadSet()
  #written = new Map<Key, VersionedValue | undefined>()
  #isShared = false
  #hasEnded = false
  #bytes = 0

  constructor(parts: TransactionViewParts) {
    this.#parts = parts
  }

  /** The snapshot. */
  get at(): Version {
    return this.#parts.at
  }

  /** What has been written up to now. It does not change: later writes are in another one. */
  get written(): Written {
    this.#isShared = true
    return this.#written
  }

  /** `written`: as of then. */
  async get(key: Key, written: Written = this.#written): Promise<VersionedValue | undefined> {
    if (written.has(key)) return written.get(key)
    const { at, isolation, get } = this.#parts
    const found = await get(key, at)
    if (isolation === 'serializable')
      this.#reads.add({ start: key, end: keyAfter(key), keys: found === undefined ? 0 : 1 })
    return found
  }

  /** A page of the span; `more` is exact. */
  scan(plan: ViewPlan, written: Written = this.written): Promise<ScanPage> {
    return scanThrough((part: ViewPlan) => this.#read(part), plan, written)
  }

  /** As {@link writeAll}. */
  write(key: Key, value: Uint8Array | undefined): void {
    this.writeAll([[key, value]])
  }

  /**
   * All of them, the last one of each key, or none. Values must not change any more; undefined deletes. Throws
   * BATCH_TOO_LARGE when it is more than can be committed.
   */
  writeAll(writes: Iterable<readonly [key: Key, value: Uint8Array | undefined]>): void {
    if (this.#hasEnded) {
      throw new CordilleraError('BAD_REQUEST', { detail: 'the transaction has ended without this write' })
    }
    const changes = new Map(writes)
    let bytes = this.#bytes
    for (const [key, value] of changes) {
      if (this.#written.has(key)) bytes -= bytesOf(key, this.#written.get(key)?.value)
      bytes += bytesOf(key, value)
    }
    if (bytes > BATCH_BYTES_MAX) {
      const detail = `a transaction that writes ${bytes} bytes of keys and values; at most ${BATCH_BYTES_MAX} are taken`
      throw new CordilleraError('BATCH_TOO_LARGE', { detail })
    }
    if (this.#isShared) this.#written = new Map(this.#written)
    this.#isShared = false
    for (const [key, value] of changes) this.#written.set(key, value && { version: 0, value })
    this.#bytes = bytes
  }

  /**
   * Takes no write from now on. Returns what is to be committed; undefined: nothing was written, and what was read is of
   * one moment anyway.
   */
  end(): TransactionChange | undefined {
    this.#hasEnded = true
    if (this.#written.size === 0) return undefined
    const mutations = [...this.#written].map(([key, written]): Mutation => {
      return written === undefined ? { kind: 'delete', key } : { kind: 'put', key, value: written.value }
    })
    return { at: this.#parts.at, mutations, reads: this.#reads.spans }
  }

  /** Of the snapshot. */
  async #read(plan: ViewPlan): ReturnType<TransactionViewParts['scan']> {
    const { at, isolation, scan } = this.#parts
    const page = await scan({ ...plan, at })
    if (isolation === 'serializable') this.#reads.add({ ...coveredBy(plan, page), keys: page.entries.length })
    return page
  }
}

/** What of the plan's span the page has shown. */
function coveredBy({ start, end, reverse }: ViewPlan, { entries, more }: ScanPage): { start: Key; end: Key | null } {
  if (!more) return { start, end }
  const last = entries[entries.length - 1]!.key
  return reverse ? { start: last, end } : { start, end: keyAfter(last) }
}

function bytesOf(key: Key, value: Uint8Array | undefined): number {
  return key.length + (value?.length ?? 0)
}
