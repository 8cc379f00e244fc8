import {
  assert,
  CordilleraError,
  FOLLOW_CONFIG_WAIT_MS,
  FOLLOW_LAST_CHANGES_MS,
  hasCode,
  isTransient,
  needsNewSnapshot,
  type Version,
  waitAtMost,
} from '@cordillera/base'
import type { CopyOptions, StoreWatch } from '@cordillera/database'
import { ELECTED_ROW } from '@cordillera/etcd'
import { type KeySpan, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import type { HeldBy, WatchItem } from '@cordillera/router'
import { BackupJobContext, inBackground } from './backup-job-context.js'
import { type Backup, inSeries, listBackups } from './catalog.js'
import { ConfigChangeReader } from './config-log.js'
import { type CreatedBackup, createBackup } from './create.js'
import { LOG_NAME } from './format.js'
import type { BackupHost, BackupStore } from './host.js'
import { BackupLogWriter, trimLog } from './log.js'
import { isWithin, type KeyspacePart, spansOf } from './part.js'
import { deleteUnlessPinned } from './pin.js'

/** `bytesPerSecMax` and `onProgress` apply to bases. `signal` ends it after a last log file. */
export interface FollowOptions extends CopyOptions {
  /** By default all. */
  readonly keyspace?: string | undefined
  /** Every moment of this period stays restorable. By default nothing is deleted. */
  readonly keepMs?: number | undefined
  /** The longest time that a change waits for its log file. */
  readonly intervalMs: number
  readonly baseEveryMs: number
  readonly onEvent: (event: FollowEvent) => void
}

export type FollowEvent =
  /** The log is durable up to `upTo`. It can be restored only once there is a base. */
  | { readonly kind: 'log'; readonly upTo: Version; readonly changes: number; readonly hasBase: boolean }
  | { readonly kind: 'base'; readonly backup: CreatedBackup }
  /** The changes after `after` are lost, so a new log and base begin. */
  | { readonly kind: 'gap'; readonly after: Version; readonly detail: string }
  | { readonly kind: 'held'; readonly upTo: Version; readonly heldBy: HeldBy }

/** A log without changes gets an empty file after this many intervals. */
const QUIET_INTERVALS = 6
/** A restart resumes at the last file, so that must stay well within the watch history. */
const QUIET_MS_MAX = 60_000
/**
 * The cluster hears of the progress at most this often. Each report is a write in the system range.
 */
const RECORD_MS = 5_000
/** The loop wakes on progress, so this keeps it responsive even with a long interval. */
const TICK_MS_MAX = 1_000

/** Writes every change to a log, and takes bases. Resolves once the signal has stopped it. */
export function followChanges(
  host: BackupHost,
  store: BackupStore,
  location: string,
  options: FollowOptions,
): Promise<void> {
  return BackupJobContext.run(host, {}, async (job) => {
    const part = options.keyspace === undefined ? null : { keyspace: options.keyspace, prefix: '' }
    const { clusterId } = store.config
    const series = (await host.codec.sha256(new TextEncoder().encode(JSON.stringify([clusterId, part])))).slice(0, 16)
    await job.files.makeFolder(location)
    let base = inSeries(await listBackups(job, location), clusterId, part).findLast(({ log }) => log !== undefined)
    if (base?.problems[0] !== undefined) {
      const { path, detail } = base.problems[0]
      options.onEvent({ kind: 'gap', after: base.last, detail: `${path}: ${detail}` })
      base = undefined
    }
    for (; !options.signal?.aborted; base = undefined) {
      const continuous = new ContinuousBackup({ job, store, location, part, series, options }, base)
      try {
        await continuous.run()
      } catch (error) {
        // A log that is ahead of the database comes from a history that was undone.
        const isGap = hasCode(error, 'COMPACTED') || (base !== undefined && hasCode(error, 'BAD_REQUEST'))
        if (!isGap) throw error
        options.onEvent({
          kind: 'gap',
          after: continuous.reached,
          detail: 'the database no longer has the next changes',
        })
      }
    }
  })
}

interface ContinuousBackupDeps {
  readonly job: BackupJobContext
  readonly store: BackupStore
  readonly location: string
  readonly part: KeyspacePart
  /** Begins the names of this cluster's logs of this part. */
  readonly series: string
  readonly options: FollowOptions
}

/** One unbroken watch and its log. */
class ContinuousBackup {
  /** The watch has delivered every change up to here. */
  reached: Version
  readonly #deps: ContinuousBackupDeps
  readonly #spans: readonly KeySpan[]
  readonly #watch: StoreWatch
  readonly #endBase = new AbortController()
  #logName: string | undefined
  #log!: BackupLogWriter
  /** Undefined for a part, which has no configuration. */
  #config: ConfigChangeReader | undefined
  /** The version of the newest base of this log, or 0. */
  #baseAt: Version
  #takingBase: Promise<void> | undefined
  #baseFailure: unknown
  /** The base waits for the log to reach its version. */
  #waiting: { readonly version: Version; resolve(): void } | undefined
  #stopAt: Version = Number.POSITIVE_INFINITY
  #stopByMs = Number.POSITIVE_INFINITY
  #isSyncing = false
  #mayRecord = true
  readonly #lastMs = { sync: 0, flush: 0, held: 0, record: Number.NEGATIVE_INFINITY }

  constructor(deps: ContinuousBackupDeps, base: Backup | undefined) {
    const { store, part, options } = deps
    this.#deps = deps
    this.#spans = spansOf(part)
    this.reached = base?.last ?? 0
    this.#logName = base?.summary?.log ?? undefined
    this.#baseAt = base?.first ?? 0
    const span = { start: this.#spans[0]!.start, end: this.#spans.at(-1)!.end }
    const progressMs = Math.min(options.intervalMs, TICK_MS_MAX)
    const plan = { prefixes: [''], ...span, values: true, renewals: true, since: base?.last, progressMs }
    this.#watch = store.watch(plan)
  }

  async run(): Promise<void> {
    const { job, store, location, part, series, options } = this.#deps
    const onStop = (): void => this.#stop()
    options.signal?.addEventListener('abort', onStop)
    try {
      this.reached = await this.#watch.started
      this.#logName ??= `${series}-${this.reached}`
      this.#log = new BackupLogWriter(job, `${location}/log/${this.#logName}`, this.reached)
      if (part === null) this.#config = new ConfigChangeReader(store, this.reached)
      // The first read opens the snapshot that the later ones need.
      void this.#config?.readUpTo(this.reached + 1)
      this.#lastMs.flush = job.host.clock.now()
      // A full location has no room for the next base, so a shorter `keepMs` must apply before it.
      if (options.keepMs !== undefined) await this.#prune()
      await job.files.makeFolder(this.#log.folder)
      while (this.reached < this.#stopAt && job.host.clock.now() < this.#stopByMs) await this.#step()
      await this.#flush()
    } catch (error) {
      if (this.#log === undefined && options.signal?.aborted) return
      throw error
    } finally {
      options.signal?.removeEventListener('abort', onStop)
      this.#watch.close()
      this.#config?.close()
      this.#endBase.abort()
      await this.#takingBase
    }
  }

  #stop(): void {
    this.#endBase.abort()
    this.#stopByMs = this.#deps.job.host.clock.now() + FOLLOW_LAST_CHANGES_MS
    if (this.#log === undefined) this.#watch.close()
    const onSynced = (version: Version): void => {
      this.#stopAt = version
    }
    inBackground(this.#watch.sync().then(onSynced))
  }

  async #step(): Promise<void> {
    const { job, options } = this.#deps
    const { intervalMs, baseEveryMs } = options
    if (this.#baseFailure !== undefined) throw this.#baseFailure
    const isBaseDue = this.#baseAt === 0 || this.reached - this.#baseAt >= baseEveryMs * TIMESTAMPS_PER_MS
    if (isBaseDue && !this.#endBase.signal.aborted) this.#takingBase ??= this.#takeBase()
    const items = await this.#watch.next().catch(async (error) => {
      // The changes that did arrive are still good.
      await this.#flush()
      throw error
    })
    if (items === undefined) throw new CordilleraError('CLOSED')
    for (const item of items) this.#add(item)
    const nowMs = job.host.clock.now()
    // An idle database announces no new versions, so the log would not grow.
    if (!this.#isSyncing && this.#isDue('sync', intervalMs)) this.#sync()
    const waitedMs = nowMs - this.#lastMs.flush
    const isAwaited = this.#waiting !== undefined && this.reached >= this.#waiting.version
    const quietMs = Math.max(intervalMs, Math.min(QUIET_INTERVALS * intervalMs, QUIET_MS_MAX))
    if (isAwaited || this.#log.isFull || waitedMs >= (this.#log.changes > 0 ? intervalMs : quietMs)) await this.#flush()
  }

  #add({ version, events, heldBy }: WatchItem): void {
    const { options } = this.#deps
    for (const { type, key, value, expiresAt } of events) {
      // No restore needs this heartbeat, and it would keep an idle log growing.
      if (key === ELECTED_ROW) continue
      const isGone = type === 'del' || type === 'expire'
      if (isWithin(this.#spans, key)) this.#log.add({ key, version, expiresAt, value: isGone ? undefined : value })
    }
    this.reached = version
    if (heldBy && this.#isDue('held', options.intervalMs)) options.onEvent({ kind: 'held', upTo: version, heldBy })
  }

  #sync(): void {
    this.#isSyncing = true
    this.#watch.sync().then(
      () => {
        this.#isSyncing = false
      },
      () => {},
    )
  }

  #isDue(what: 'sync' | 'held' | 'record', periodMs: number): boolean {
    const nowMs = this.#deps.job.host.clock.now()
    if (nowMs - this.#lastMs[what] < periodMs) return false
    this.#lastMs[what] = nowMs
    return true
  }

  async #flush(): Promise<void> {
    const { job, store, options } = this.#deps
    const [upTo, { changes }] = [this.reached, this.#log]
    if (upTo > this.#log.upTo) {
      this.#lastMs.flush = job.host.clock.now()
      const configRead = this.#config && waitAtMost(job.host.clock, FOLLOW_CONFIG_WAIT_MS, this.#config.readUpTo(upTo))
      // If the database lost a logged change, every later restore would differ from it. But if its
      // owner is gone, the changes are safer in this log than outside of it.
      if (changes > 0 && store.sync)
        await waitAtMost(
          job.host.clock,
          FOLLOW_LAST_CHANGES_MS,
          store.sync().catch(() => {}),
        )
      await configRead
      for (const row of this.#config?.takeRows(upTo) ?? []) this.#log.add(row)
      await this.#log.flush(upTo)
      const hasBase = this.#baseAt > 0
      options.onEvent({ kind: 'log', upTo, changes, hasBase })
      if (hasBase && this.#isDue('record', RECORD_MS)) this.#record()
    }
    if (this.#waiting === undefined || upTo < this.#waiting.version) return
    this.#waiting.resolve()
    this.#waiting = undefined
  }

  /** The log goes on even if the cluster cannot record it, or this user may not. */
  #record(): void {
    const { store, part } = this.#deps
    // A standalone database has no findings.
    if (store.isStandalone || !this.#mayRecord) return
    store.config.recordFollow({ keyspace: part?.keyspace ?? null, upTo: this.#log.upTo }).catch((error) => {
      this.#mayRecord = !hasCode(error, 'PERMISSION_DENIED')
    })
  }

  async #takeBase(): Promise<void> {
    const { job, store, location, part, options } = this.#deps
    const logged = (version: Version): Promise<void> =>
      new Promise((resolve) => {
        this.#waiting = { version, resolve }
        this.#sync()
      })
    // It begins at a file, so that a missing file can be named.
    const base = { log: this.#logName!, from: this.#log.upTo, logged }
    const { bytesPerSecMax, onProgress } = options
    const { signal } = this.#endBase
    try {
      const backup = await createBackup(job.host, store, location, { part, base, bytesPerSecMax, onProgress, signal })
      assert(backup.at <= this.#log.upTo, 'the log reaches a new base before older ones are deleted')
      this.#baseAt = backup.at
      this.#record()
      options.onEvent({ kind: 'base', backup })
      await this.#prune()
    } catch (error) {
      // The log goes on through a long outage, and the next step tries again.
      if (!signal.aborted && !isTransient(error) && !needsNewSnapshot(error)) this.#baseFailure = error
    }
    this.#takingBase = undefined
  }

  /** Deletes the bases before the one that reaches the start of the window, and then their logs. */
  async #prune(): Promise<void> {
    const { job, store, location, part, series, options } = this.#deps
    const all = await listBackups(job, location)
    const bases = inSeries(all, store.config.clusterId, part).filter(({ log }) => log !== undefined)
    const windowStart = startOfWindow(bases, options)
    const oldest = bases.findLastIndex(({ first, problems }) => first <= windowStart && problems.length === 0)
    const coveredFrom = bases[oldest]?.first ?? 0
    for (const base of bases.splice(0, Math.max(0, oldest))) {
      if (!(await deleteUnlessPinned(job, location, base.name))) bases.push(base)
    }
    // A manifest that cannot be read now may need any log, unless a later base covers the window.
    if (all.some(({ summary, first }) => summary === undefined && first > coveredFrom)) return
    for (const name of await job.files.list(`${location}/log`)) {
      if (!LOG_NAME.test(name) || !name.startsWith(series)) continue
      const froms = bases.flatMap(({ summary }) => (summary!.log === name ? [summary!.from] : []))
      if (froms.length > 0) await trimLog(job, `${location}/log/${name}`, Math.min(...froms))
      else if (name !== this.#logName) await job.files.remove(`${location}/log/${name}`)
    }
  }
}

/**
 * The version that lies `keepMs` before the end of the logs. A running `follow` writes segments at
 * a steady pace. So a far longer one spans a pause or a jump of the clock, and counts only in part.
 */
function startOfWindow(bases: readonly Backup[], options: FollowOptions): Version {
  const { keepMs = Number.POSITIVE_INFINITY, intervalMs } = options
  const countedMax = 2 * Math.max(intervalMs, QUIET_MS_MAX) * TIMESTAMPS_PER_MS
  const segments = [...new Set(bases.map(({ log }) => log!))].flatMap((log) => log.segments)
  let left = keepMs * TIMESTAMPS_PER_MS
  let start = Number.POSITIVE_INFINITY
  for (const { after, upTo } of segments.sort((a, b) => b.after - a.after)) {
    // Segments overlap if two processes have followed by mistake.
    const end = Math.min(start, upTo)
    const counted = Math.min(end - after, countedMax)
    if (counted >= left) return end - left
    left -= counted
    start = after
  }
  return 0
}
