import { isTransient, type Key, keyAfter, sleep, type Timer, type Version, waitAtMost } from '@cordillera/base'
import { type ScanResult, type Span, withExpiry } from '@cordillera/ranges'
import type { Router, WatchItem, WatchPlan } from '@cordillera/router'
import { BACKED_UP_MS_MAX } from '../messages/watch-rpcs.js'
import type { TimestampDeps } from '../try-timestamp.js'

type Deps = TimestampDeps & { readonly router: Router }

/** Small, because thousands of watches may begin at once. */
const PAGE = { limit: 1_000, bytesMax: 256 << 10, reverse: false, isLastPage: true }
/** A slower page counts as an outage. It is still awaited, because a second copy would be slower. */
const LATE_MS = 5_000
/** A scan can fail at once, so the retry needs a pause. It is short beside an election. */
const FAILED_PAGE_PAUSE_MS = 100
/** A stalled reader holds back the safe point for as long as an idle cursor does. */
const IDLE_MS = 300_000

/** Reads the entries with which a watch begins, in key order. */
export class WatchInitialScan {
  readonly #deps: Deps
  readonly #plan: WatchPlan
  readonly #at: Version
  readonly #spans: readonly Span[]
  #next: Key | undefined
  #page: Promise<ScanResult> | undefined
  /** Undefined once the snapshot is released. */
  #idle: Timer | undefined

  /** Takes over the open snapshot `at`, which holds `spans`. */
  constructor(deps: Deps, plan: WatchPlan, at: Version, spans: readonly Span[]) {
    this.#deps = deps
    this.#plan = plan
    this.#at = at
    this.#spans = spans
    this.#hold()
  }

  /** Resolves to undefined during an outage. May reject with SNAPSHOT_EXPIRED. */
  async tryRead(): Promise<WatchItem | undefined> {
    const { router, clock } = this.#deps
    const { prefixes, start, end, values } = this.#plan
    if (this.#idle !== undefined) this.#hold()
    try {
      const plan = { prefixes, start: this.#next ?? start, end, values, at: this.#at, ...PAGE }
      this.#page ??= router.scanMerged(plan, clock.now() + BACKED_UP_MS_MAX)
      if ((await waitAtMost(clock, LATE_MS, this.#page)) === undefined) return undefined
      const { entries, more } = await this.#page
      this.#page = undefined
      const events = entries.map(({ key, value, expiresAt }) =>
        withExpiry({ type: 'put', key, value } as const, expiresAt),
      )
      const reset = this.#next === undefined
      if (more) this.#next = keyAfter(entries.at(-1)!.key.slice(prefixes[0]!.length))
      return { version: this.#at, events, ...(reset && { reset }), ...(more && { more }) }
    } catch (error) {
      this.#page = undefined
      if (!isTransient(error)) throw error
      await sleep(clock, FAILED_PAGE_PAUSE_MS)
      return undefined
    }
  }

  release(): void {
    if (this.#idle === undefined) return
    this.#idle.cancel()
    this.#idle = undefined
    this.#deps.snapshots.close(this.#at, false, this.#spans)
  }

  #hold(): void {
    this.#idle?.cancel()
    this.#idle = this.#deps.clock.after(IDLE_MS, () => this.release())
  }
}
