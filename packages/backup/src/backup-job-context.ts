import {
  assertShorter,
  CopyRateLimiter,
  CordilleraError,
  isTransient,
  keyAfter,
  mapLimited,
  needsNewSnapshot,
  retry,
  type Timer,
  type Version,
} from '@cordillera/base'
import { AbortError, type CopyOptions } from '@cordillera/database'
import type { KeySpan, ScanBounds, ScanEntry, ScanPage } from '@cordillera/ranges'
import type { BackupFiles, BackupHost, SourceStore } from './host.js'

export interface JobProgress {
  readonly entries: number
  /** The size of their keys and values. */
  readonly bytes: number
  /** An estimate of `bytes` at the end. Undefined until there is one. */
  readonly totalBytes: number | undefined
}

/**
 * A job gives up when one step has not succeeded for this long. That outlasts the restart of a
 * node, so hours of work are not lost to one.
 */
const STALL_MS = 300_000
/**
 * How long a job that has failed waits for its calls that hang. It then rejects, and ignores how
 * they end.
 */
const WIND_DOWN_MS = 2_000
/** How long a failed restore waits for the watches to end. */
export const LAST_RESET_MS = 1_000
// The watches end before the restore rejects.
assertShorter(LAST_RESET_MS, WIND_DOWN_MS)
/**
 * The pause before a failed call is repeated. It is well below an election timeout, so that a job
 * resumes soon after a failover.
 */
const FAILED_CALL_PAUSE_MS = 200
/**
 * The most bytes in a page. Pages are small, so that the requests of users never wait long for one.
 */
const PAGE_BYTES = 256 << 10
/**
 * The most entries in a page. A page of `PAGE_BYTES` reaches this limit first only if its entries
 * average under 64 bytes.
 */
const PAGE_ENTRIES = 4_096

/**
 * One backup, restore or check. Its first failure ends all its waits for files and timers. It
 * awaits the calls of the store, so that it can close its snapshots and clean up.
 */
export class BackupJobContext {
  readonly host: BackupHost
  /** The host's files. Each call rejects if it hangs, or once the job fails. */
  readonly files: BackupFiles
  /** How much to read or write at once. */
  readonly pageBytes: number
  totalBytes: number | undefined
  readonly #options: CopyOptions
  readonly #rateLimiter: CopyRateLimiter
  readonly #waits = new Set<(error: unknown) => void>()
  readonly #fileCalls = new Set<Promise<unknown>>()
  #failure: { readonly error: unknown } | undefined
  #onFailure: ((error: unknown) => void) | undefined
  #entries = 0
  #bytes = 0

  static async run<T>(host: BackupHost, options: CopyOptions, work: (job: BackupJobContext) => Promise<T>): Promise<T> {
    const { signal } = options
    const job = new BackupJobContext(host, options)
    const onAbort = (): void => job.fail(new AbortError(signal?.reason))
    let windDown: Timer | undefined
    if (signal?.aborted) onAbort()
    signal?.addEventListener('abort', onAbort)
    try {
      job.check()
      return await new Promise<T>((resolve, reject) => {
        job.#onFailure = (error) => {
          windDown = host.clock.after(WIND_DOWN_MS, () => reject(error))
        }
        work(job).then(resolve, reject)
      })
    } finally {
      signal?.removeEventListener('abort', onAbort)
      windDown?.cancel()
      job.#onFailure = undefined
      job.fail(new CordilleraError('CLOSED'))
    }
  }

  private constructor(host: BackupHost, options: CopyOptions) {
    this.host = host
    this.#options = options
    this.#rateLimiter = new CopyRateLimiter(host.clock, options.bytesPerSecMax)
    this.pageBytes = Math.min(PAGE_BYTES, this.#rateLimiter.stepBytes)
    const guarded = Object.entries(host.files).map(([name, call]) => {
      return [name, (path: string, ...rest: unknown[]) => this.#guard(path, () => call(path, ...rest))]
    })
    this.files = Object.fromEntries(guarded)
  }

  get reportsProgress(): boolean {
    return this.#options.onProgress !== undefined
  }

  fail(error: unknown): void {
    if (this.#failure !== undefined) return
    this.#failure = { error }
    this.#onFailure?.(error)
    for (const reject of this.#waits) reject(error)
  }

  /** Throws the first failure. */
  check(): void {
    if (this.#failure !== undefined) throw this.#failure.error
  }

  advance(entries: number, bytes: number): void {
    this.#entries += entries
    this.#bytes += bytes
    // An estimate that the copy has left far behind is worthless.
    const isUsable = this.totalBytes !== undefined && this.#bytes <= 1.1 * this.totalBytes
    const totalBytes = isUsable ? Math.max(this.totalBytes!, this.#bytes) : undefined
    this.#options.onProgress?.({ entries: this.#entries, bytes: this.#bytes, totalBytes })
  }

  /** Waits until the rate allows these bytes. */
  async throttle(bytes: number): Promise<void> {
    const delayMs = this.#rateLimiter.delayMs(bytes)
    if (delayMs > 0) await this.sleep(delayMs)
    this.check()
  }

  sleep(ms: number): Promise<void> {
    return this.wait(new Promise<never>(() => {}), ms, () => {})
  }

  /** Waits for the work until the job fails. After `timeoutMs`, `onTimeout` gives the outcome. */
  wait<T>(work: Promise<T>, timeoutMs = 0, onTimeout?: () => T): Promise<T> {
    let end = (): void => {}
    return new Promise<T>((resolve, reject) => {
      work.then(resolve, reject)
      this.check()
      const timer = onTimeout && this.host.clock.after(timeoutMs, () => resolve(Promise.resolve().then(onTimeout)))
      this.#waits.add(reject)
      end = () => {
        timer?.cancel()
        this.#waits.delete(reject)
      }
    }).finally(() => end())
  }

  /** Repeats a call of the store through outages, and after the errors that `alsoOn` accepts. */
  async retry<T>(call: () => Promise<T>, alsoOn = isTransient): Promise<T> {
    this.check()
    let cause: Error | undefined
    const stall = this.host.clock.after(STALL_MS, () => {
      const detail = `the database has made no progress for 5 minutes${cause ? `: ${cause.message}` : ''}`
      this.fail(new CordilleraError('UNAVAILABLE', { detail, cause }))
    })
    const on = (error: unknown): boolean => {
      cause = error as Error
      return isTransient(error) || alsoOn(error)
    }
    const stop = { isStopped: () => this.#failure !== undefined, giveUp: () => this.#failure!.error as Error }
    return retry(this.host, { pauseMs: FAILED_CALL_PAUSE_MS, on, ...stop }, call).finally(() => stall.cancel())
  }

  /** Works through the items in order, some at once. Settles only when all workers have ended. */
  async inParallel<Item>(workers: number, items: readonly Item[], work: (item: Item) => Promise<void>): Promise<void> {
    await mapLimited(items, workers, async (item) => {
      if (this.#failure === undefined) await work(item).catch((error) => this.fail(error))
    })
    this.check()
  }

  /** After a failure: removes a path once the job's file calls have ended. Never rejects. */
  async cleanUp(path: string): Promise<void> {
    await Promise.allSettled(this.#fileCalls)
    await this.host.files.remove(path).catch(() => {})
  }

  async #guard<T>(path: string, start: () => Promise<T>): Promise<T> {
    this.check()
    const call = start()
    const forget = (): boolean => this.#fileCalls.delete(call)
    this.#fileCalls.add(call)
    call.then(forget, forget)
    return this.wait(call, STALL_MS, () => {
      const detail = `${path} has not responded for 5 minutes; check its disk or mount`
      this.fail(new CordilleraError('DISK_FAILED', { detail }))
      throw this.#failure!.error
    })
  }
}

/** Returns a version above that of every acknowledged write. */
export async function freshVersion(job: BackupJobContext, store: SourceStore): Promise<Version> {
  const snapshot = await job.retry(() => store.openSnapshot())
  snapshot.close()
  return snapshot.version
}

export interface ScanOptions {
  /** An open snapshot. Without one, each page has its own, so garbage collection goes on. */
  readonly at?: Version | undefined
  readonly values: boolean
  readonly isBackground?: boolean
  onSnapshot?(version: Version): void
}

export async function scanPage(store: SourceStore, bounds: ScanBounds, options: ScanOptions): Promise<ScanPage> {
  const { at, isBackground = false } = options
  if (at !== undefined) return store.scan({ at, isBackground, ...bounds })
  const snapshot = await store.openSnapshot()
  options.onSnapshot?.(snapshot.version)
  return store.scan({ at: snapshot.version, isBackground, ...bounds }).finally(() => snapshot.close())
}

/** Yields the entries of a span in pages that are not empty. It reads one page ahead. */
export async function* scanSpan(job: BackupJobContext, store: SourceStore, span: KeySpan, options: ScanOptions) {
  const page = { end: span.end, reverse: false, limit: PAGE_ENTRIES, bytesMax: job.pageBytes, values: options.values }
  const alsoOn = options.at === undefined ? needsNewSnapshot : undefined
  const read = (start: string) => inBackground(job.retry(() => scanPage(store, { start, ...page }, options), alsoOn))
  let next: Promise<ScanPage> | undefined = read(span.start)
  try {
    while (next !== undefined) {
      const { entries, more }: ScanPage = await next
      const rest: string = more ? keyAfter(entries.at(-1)!.key) : span.end
      next = rest < span.end ? read(rest) : undefined
      if (entries.length > 0) yield entries as readonly ScanEntry[]
    }
  } finally {
    // A page that ends after its snapshot was closed would hold it open for five more minutes.
    await next?.catch(() => {})
  }
}

/** For a promise that is awaited later, or never if something else fails first. */
export function inBackground<T>(work: Promise<T>): Promise<T> {
  work.catch(() => {})
  return work
}
