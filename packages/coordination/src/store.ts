import {
  type Clock,
  type CordilleraError,
  type Done,
  isTransientOrUnknown,
  type Key,
  keyAfter,
  needsNewSnapshot,
  promised,
  type Version,
} from '@cordillera/base'
import type { ScanEntry, ScanPlan, ScanResult, WriteGuard } from '@cordillera/ranges'
import type { Router, Watch, WatchPlan } from '@cordillera/router'

/** The part of a router that this package uses. */
export type CoordinationRouter = Pick<Router, 'put' | 'delete' | 'modify' | 'scan'>

export type QueueWatch = Pick<Watch, 'next' | 'close'>

export interface CoordinationDeps {
  readonly clock: Clock
  /** Makes one call. If the call `isUrgent`, it must not wait for the application's other calls. */
  send<Result>(
    call: (router: CoordinationRouter, deadlineMs: number) => Promise<Result>,
    isUrgent: boolean,
  ): Promise<Result>
  watch(plan: WatchPlan): QueueWatch
}

/** Twice the most waiters of a lock, so that a queue with small values needs one request. */
const PAGE = { reverse: false, limit: 2_000, bytesMax: 1 << 20, values: true }

/** The router's calls as promises. Every read uses a fresh snapshot. */
export class CoordinationStore {
  readonly clock: Clock
  readonly watch: CoordinationDeps['watch']
  readonly #deps: CoordinationDeps

  constructor(deps: CoordinationDeps) {
    this.clock = deps.clock
    this.watch = (plan) => deps.watch(plan)
    this.#deps = deps
  }

  put(key: Key, value: Uint8Array, guard: WriteGuard, isUrgent = true): Promise<Version> {
    return this.#write((router, deadlineMs, done) => router.put(key, value, deadlineMs, done, guard), isUrgent)
  }

  touch(key: Key, ttlMs: number, ifVersion: Version): Promise<Version> {
    const step = { step: 'touch', ttlMs } as const
    return this.#write((router, deadlineMs, done) => router.modify(key, step, deadlineMs, done, { ifVersion }), true)
  }

  delete(key: Key, ifVersion: Version): Promise<Version> {
    return this.#write((router, deadlineMs, done) => router.delete(key, deadlineMs, done, { ifVersion }), true)
  }

  async get(key: Key): Promise<{ readonly at: Version; readonly found: ScanEntry | undefined }> {
    const { at, entries } = await this.scan(key, keyAfter(key), 1)
    return { at, found: entries[0] }
  }

  /** Reads at one snapshot, and stops once it has at least `enough` entries. */
  async scan(start: Key, end: Key, enough: number): Promise<ScanResult> {
    const entries: ScanEntry[] = []
    let plan: ScanPlan = { start, end, at: 0, ...PAGE }
    for (;;) {
      const { at, more, ...page } = await this.#deps.send((router, deadlineMs) => router.scan(plan, deadlineMs), true)
      entries.push(...page.entries)
      if (!more || entries.length >= enough) return { at, entries, more }
      plan = { ...plan, start: keyAfter(entries.at(-1)!.key), at }
    }
  }

  #write(write: (router: CoordinationRouter, deadlineMs: number, done: Done<Version>) => void, isUrgent: boolean) {
    return this.#deps.send(
      (router, deadlineMs) => promised<Version>((done) => write(router, deadlineMs, done)),
      isUrgent,
    )
  }
}

/** Far below the shortest TTL, so that a session gets many attempts to renew before it expires. */
export const FAILED_CALL_PAUSE_MS = 300

/** The writes of a lock are conditional, so even one with an unknown outcome may be repeated. */
export function mayRepeat(error: unknown): error is CordilleraError {
  return isTransientOrUnknown(error) || needsNewSnapshot(error)
}
