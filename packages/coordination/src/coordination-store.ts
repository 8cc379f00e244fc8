import {
  type Clock,
  type CordilleraError,
  type Done,
  isTransientOrUnknown,
  type Key,
  keyAfter,
  type MemoryReservation,
  needsNewSnapshot,
  promised,
  SMALL_CALL_BYTES,
  type Version,
} from '@cordillera/base'
import type { ScanEntry, ScanPlan, ScanResult, WriteGuard } from '@cordillera/ranges'
import type { Router, Watch, WatchPlan } from '@cordillera/router'

/** The part of a router that this package uses. */
export type CoordinationRouter = Pick<Router, 'put' | 'delete' | 'modify' | 'scan'>

export type QueueWatch = Pick<Watch, 'next' | 'close'>

/** The memory of one user, on a node that reads locks for its clients. */
export interface LockMemory {
  /** Like `MemoryReservation.holdGrowing`, but releases the memory when the read ends. */
  holdDuring<Result>(read: (count: (more: number) => void) => Promise<Result>): Promise<Result>
  /** Opens the memory for the entries of a queue that is being watched. */
  openView(): MemoryReservation
}

type Sized = Pick<ScanEntry, 'key' | 'value'>

export interface CoordinationDeps {
  readonly clock: Clock
  /** Makes one call. If the call `isUrgent`, it must not wait for the application's other calls. */
  send<Result>(
    call: (router: CoordinationRouter, deadlineMs: number) => Promise<Result>,
    isUrgent: boolean,
  ): Promise<Result>
  watch(plan: WatchPlan): QueueWatch
  /** By default, memory is not counted. */
  readonly memory?: LockMemory
}

/** Twice the most waiters of a lock, so that a queue with small values needs one request. */
const PAGE = { reverse: false, limit: 2_000, bytesMax: 1 << 20, values: true }

/** The router's calls as promises. Every read uses a fresh snapshot. */
export class CoordinationStore {
  readonly clock: Clock
  readonly watch: CoordinationDeps['watch']
  readonly memory: LockMemory | undefined
  readonly #deps: CoordinationDeps

  constructor(deps: CoordinationDeps) {
    this.clock = deps.clock
    this.watch = (plan) => deps.watch(plan)
    this.memory = deps.memory
    this.#deps = deps
  }

  put(key: Key, value: Uint8Array, guard: WriteGuard, isUrgent = true): Promise<Version> {
    return this.#write((router, deadlineMs, done) => router.put(key, value, deadlineMs, done, { guard }), isUrgent)
  }

  touch(key: Key, ttlMs: number, ifVersion: Version): Promise<Version> {
    const step = { step: 'touch', ttlMs } as const
    return this.#write(
      (router, deadlineMs, done) => router.modify(key, step, deadlineMs, done, { guard: { ifVersion } }),
      true,
    )
  }

  delete(key: Key, ifVersion: Version): Promise<Version> {
    return this.#write(
      (router, deadlineMs, done) => router.delete(key, deadlineMs, done, { guard: { ifVersion } }),
      true,
    )
  }

  async get(key: Key): Promise<{ readonly at: Version; readonly found: ScanEntry | undefined }> {
    const { at, entries } = await this.#readPage({ start: key, end: keyAfter(key), at: 0, ...PAGE })
    return { at, found: entries[0] }
  }

  /**
   * Reads at one snapshot, and stops after `keysMax` keys. It keeps only what `tryDecode` returns.
   * If memory is counted, the first page is small, so that a short queue never waits for room.
   */
  scan<Entry extends Sized>(
    start: Key,
    end: Key,
    keysMax: number,
    tryDecode: (stored: ScanEntry) => Entry | undefined,
  ): Promise<{ at: Version; entries: Entry[]; more: boolean }> {
    const read = async (count?: (more: number) => void) => {
      const entries: Entry[] = []
      let plan: ScanPlan = { start, end, at: 0, ...PAGE, bytesMax: count ? SMALL_CALL_BYTES : PAGE.bytesMax }
      let keysLeft = keysMax
      let pageBytes = 0
      for (;;) {
        const { at, more, entries: stored } = await this.#readPage({ ...plan, limit: Math.min(PAGE.limit, keysLeft) })
        const kept = stored.flatMap((entry) => tryDecode(entry) ?? [])
        entries.push(...kept)
        keysLeft -= stored.length
        if (!more || keysLeft <= 0) return { at, entries, more }
        // This page stays in memory until the next has arrived. One value can exceed `bytesMax`.
        const nextPageBytes = bytesOf(stored) + Math.max(PAGE.bytesMax, bytesOf(stored))
        count?.(bytesOf(kept) + nextPageBytes - pageBytes)
        pageBytes = nextPageBytes
        plan = { start: keyAfter(stored.at(-1)!.key), end, at, ...PAGE }
      }
    }
    return this.memory?.holdDuring(read) ?? read()
  }

  #readPage(plan: ScanPlan): Promise<ScanResult> {
    return this.#deps.send((router, deadlineMs) => router.scan(plan, deadlineMs), true)
  }

  #write(write: (router: CoordinationRouter, deadlineMs: number, done: Done<Version>) => void, isUrgent: boolean) {
    return this.#deps.send(
      (router, deadlineMs) => promised<Version>((done) => write(router, deadlineMs, done)),
      isUrgent,
    )
  }
}

/** An estimate of the objects of one entry. */
const ENTRY_BYTES = 384

/** Estimates the memory that an entry takes. */
export function entryBytes(entry: Sized | undefined): number {
  return entry === undefined ? 0 : ENTRY_BYTES + entry.key.length + entry.value.length
}

function bytesOf(entries: readonly Sized[]): number {
  return entries.reduce((sum, entry) => sum + entryBytes(entry), 0)
}

/** The writes of a lock are conditional, so even one with an unknown outcome may be repeated. */
export function mayRepeat(error: unknown): error is CordilleraError {
  return isTransientOrUnknown(error) || needsNewSnapshot(error)
}
