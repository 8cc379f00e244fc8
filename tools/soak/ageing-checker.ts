import type { Change } from 'cordillera'

/** No other key of the soak begins with `w-`, so these three usually share a range. */
export const PREFIXES = { queue: 'w-job-', cache: 'w-cache-', series: 'w-point-' }

/** A scan at the version `at`, and the entries that it found. */
export interface Page {
  at: number
  prefix: string
  limit: number
  reverse?: boolean
  entries: { key: string; version: number }[]
}

type Model = ReadonlyMap<string, { version: number }>

/**
 * The rules of the queue, the cache and the time series. `HistoryChecker` applies them while it
 * replays the feed. It has already checked that the feed has exactly the puts that took effect.
 */
export class AgeingChecker {
  /** The jobs that a worker has tried to delete, until the feed shows them deleted. */
  claimedJobs = new Set<string>()
  /** Retention has been asked to delete the points before this key. */
  cutoff = ''
  /** Unchecked scans. */
  pages: Page[] = []
  #ttlOf

  /** `ttlOf` returns the TTL of a key, in timestamps. */
  constructor(ttlOf: (key: string) => number) {
    this.#ttlOf = ttlOf
  }

  /** Returns a violation if the key should have stayed. `model` is the state before the event. */
  checkRemoval(model: Model, { type, key }: Pick<Change<string, Buffer>, 'type' | 'key'>, version: number) {
    const what = `${key} was deleted at ${version}`
    if (type !== 'del') return undefined
    if (key.startsWith(PREFIXES.cache)) return `${what}, but it should only expire`
    if (key.startsWith(PREFIXES.series) && key >= this.cutoff) return `${what}, but retention keeps it`
    if (!key.startsWith(PREFIXES.queue)) return undefined
    const isClaimed = this.claimedJobs.delete(key)
    if (!model.has(key)) return `${what}, but that job was not in the queue`
    return isClaimed ? undefined : `${what}, but no worker took that job`
  }

  /** Checks and forgets the pages from before `version`. `model` has all changes before it. */
  checkPagesBefore(model: Model, version: number) {
    const due = this.pages.filter(({ at }) => at < version)
    if (due.length > 0) this.pages = this.pages.filter(({ at }) => at >= version)
    return due.flatMap((page) => this.#checkPage(model, page) ?? [])
  }

  #checkPage(model: Model, { at, prefix, limit, reverse, entries }: Page) {
    const isLive = (key: string) => at < model.get(key)!.version + this.#ttlOf(key)
    const keys = [...model.keys()].filter((key) => key.startsWith(prefix) && isLive(key)).sort()
    if (reverse) keys.reverse()
    const expected = keys.slice(0, limit).map((key) => `${key} of ${model.get(key)!.version}`)
    const found = entries.map(({ key, version }) => `${key} of ${version}`)
    const i = [...expected, undefined].findIndex((line, i) => line !== found[i])
    return i < 0 ? undefined : `a scan of ${prefix} at ${at} has ${found[i]} where the feed has ${expected[i]}`
  }
}
