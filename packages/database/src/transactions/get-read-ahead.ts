import { Cancellation, CordilleraError, type Key, keyAfter, prefixEnd, type Version } from '@cordillera/base'
import type { ScanEntry, ScanPage, VersionedValue } from '@cordillera/ranges'
import type { StoreTransactions } from '../store/database-store.js'

/** A shorter run of gets would seldom repay a scan. */
export const RUN_GETS_MIN = 16
const PAGE_ENTRIES_MAX = 2_048
const PAGE_BYTES = 256 << 10
/** A page is worth its cost if it answers this many gets, and one more for every four entries. */
const HITS_MIN = 4

type Host = Pick<StoreTransactions, 'scan'>

interface Page {
  readonly entries: readonly ScanEntry[]
  /** The page has all entries from the run's last key up to here. */
  readonly end: Key
  /** No earlier entry can be asked for again. */
  position: number
  hits: number
}

/**
 * Saves the round trips of a transaction that gets many keys in ascending order, which is a *run*.
 * A scan reads the keys ahead of it at the same snapshot, so it finds what their gets would find.
 *
 * No get waits for that scan or learns of its failure, because it covers keys that nobody has asked
 * for.
 */
export class GetReadAhead {
  readonly #host: Host
  readonly at: Version
  #firstKey: Key = ''
  #lastKey: Key = ''
  /** The length of the run, and the length from which it may scan. */
  #gets = 0
  #scansFrom = RUN_GETS_MIN
  #scanning: Cancellation | undefined
  #page: Page | undefined
  #hasFailed = false

  constructor(host: Host, at: Version) {
    this.#host = host
    this.at = at
  }

  /** Adds the get to the run, and answers it if a page covers its key. */
  tryGet(key: Key): VersionedValue | undefined | 'deferred' {
    if (key <= this.#lastKey) this.endRun()
    if (this.#gets++ === 0) this.#firstKey = key
    this.#lastKey = key
    const page = this.#tryPageOf(key)
    if (page !== undefined) return takeFrom(page, key)
    this.#scanIfDue()
    return 'deferred'
  }

  /** Call this before the snapshot closes. */
  endRun(): void {
    this.#scanning?.abort(() => new CordilleraError('CLOSED'))
    this.#scanning = undefined
    this.#page = undefined
    this.#gets = 0
    this.#scansFrom = RUN_GETS_MIN
  }

  /** Drops a page that the run has passed. If it was a waste, the run must double before the next. */
  #tryPageOf(key: Key): Page | undefined {
    const page = this.#page
    if (page === undefined || key < page.end) return page
    if (page.hits < HITS_MIN + page.entries.length / 4) this.#scansFrom = 2 * this.#gets
    this.#page = undefined
    return undefined
  }

  #scanIfDue(): void {
    if (this.#gets < this.#scansFrom || this.#scanning !== undefined || this.#hasFailed) return
    // This keeps the scan within the keyspace, and within a sublevel or a grant that holds the run.
    const end = prefixEnd(commonPrefix(this.#firstKey, this.#lastKey))
    const start = keyAfter(this.#lastKey)
    if (end === undefined || start >= end) return
    const limit = Math.min(8 * this.#gets, PAGE_ENTRIES_MAX)
    const plan = { at: this.at, start, end, reverse: false, limit, bytesMax: PAGE_BYTES, values: true }
    const cancellation = new Cancellation()
    this.#scanning = cancellation
    const onEnd = (page?: ScanPage): void => {
      if (this.#scanning !== cancellation) return
      this.#scanning = undefined
      if (page === undefined) this.#hasFailed = true
      else {
        const { entries, more } = page
        this.#page = { entries, end: more ? keyAfter(entries.at(-1)!.key) : end, position: 0, hits: 0 }
      }
    }
    this.#host.scan(plan, { cancellation }).then(onEnd, () => onEnd())
  }
}

function takeFrom(page: Page, key: Key): VersionedValue | undefined {
  const { entries } = page
  page.hits++
  while (page.position < entries.length && entries[page.position]!.key < key) page.position++
  const entry = entries[page.position]
  return entry?.key === key ? entry : undefined
}

function commonPrefix(a: Key, b: Key): Key {
  let length = 0
  while (length < a.length && a[length] === b[length]) length++
  return a.slice(0, length)
}
