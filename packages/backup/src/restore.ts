import { Buffer } from 'node:buffer'
import {
  ByteReader,
  ByteWriter,
  CordilleraError,
  hasCode,
  isTransientOrUnknown,
  type Key,
  keyAfter,
  needsNewSnapshot,
  notFound,
  roughDuration,
  type Version,
  waitAtMost,
} from '@cordillera/base'
import { type CopyOptions, firstKey, type RestoreResult, type WriteOperation } from '@cordillera/database'
import type { KeySpan } from '@cordillera/ranges'
import {
  clipSpans,
  ETCD_KEYSPACE,
  ETCD_META_SPAN,
  ETCD_SPAN,
  isExpired,
  spanContains,
  spansOverlap,
  splitKeyspace,
  subtractSpans,
  TIMESTAMPS_PER_MS,
} from '@cordillera/ranges'
import {
  BackupJobContext,
  freshVersion,
  inBackground,
  type JobProgress,
  LAST_RESET_MS,
  scanSpan,
} from './backup-job-context.js'
import {
  type Backup,
  type BackupChoice,
  checkOrigin,
  chooseBackup,
  listBackups,
  listWithSiblings,
  type PointInTime,
  rootOf,
} from './catalog.js'
import { ConfigFinder } from './config-log.js'
import { compactEtcd, ETCD_DERIVED, ETCD_LEASES, RestoreLeaseLookup, withCreateRevision } from './etcd-restore.js'
import { bytesOf, type Chunk, MANIFEST, type Manifest, pagesOf, type Row, readRow, timeOf, writeRow } from './format.js'
import type { BackupHost, BackupStore, ScratchMap } from './host.js'
import {
  checkChunk,
  chunkPath,
  damaged,
  type FileProblem,
  isProblem,
  readChunk,
  tryFile,
  tryReadManifest,
} from './location.js'
import { readLogFile, unbrokenFrom } from './log.js'
import { cutAt, describePart, emptyPart, isSamePart, isWithin, type KeyspacePart, spansOf } from './part.js'
import { BackupPin } from './pin.js'
import { RevocationFilter } from './revocations.js'
import { checkNoUnfinishedRestore, clearMarks, tryMark, type UnfinishedRestore, unmark } from './unfinished-restores.js'

export interface RestoreRequest extends CopyOptions {
  readonly part: KeyspacePart
  /** By default the newest moment. */
  readonly moment?: PointInTime | undefined
  /** Needs a `part`. */
  readonly toKeyspace?: string | undefined
  readonly existing: 'refuse' | 'keep' | 'replace'
  /** By default `missing`, or `skip` for a part. */
  readonly config?: 'missing' | 'replace' | 'skip' | undefined
  readonly isDryRun: boolean
  /** Restores a moment that is far in the target's future, although versions then go back. */
  readonly ignoresClock?: boolean | undefined
  /** Reports on the check of all files, which comes before the first write. */
  readonly onVerifyProgress?: ((progress: JobProgress) => void) | undefined
  /** For tests. */
  readonly limits?: RestoreLimits
}

/** An open store is checked first. A function opens its store only after the files have passed. */
export type RestoreTarget = BackupStore | ((use: FillStore) => Promise<RestoreResult>)

/** A staged store is discarded if the restore fails, so it is never left half-restored. */
export type FillStore = (store: BackupStore, options?: { isStaged: boolean }) => Promise<RestoreResult>

/** How a restore divides its target into ranges. */
interface RestoreLimits {
  /** The data that each prepared range receives. */
  readonly rangeBytes: number
  /** Empty ranges merge after five minutes, so only this many are prepared at a time. */
  readonly rangesPerWave: number
}

const LIMITS: RestoreLimits = {
  /** By default, ranges merge below 16 MiB and split above 64 MiB. */
  rangeBytes: 48 << 20,
  rangesPerWave: 48,
}
/** Even on one node, several ranges at once share syncs. Larger clusters get a worker per node. */
const WORKERS_MIN = 4
/** The next batch is prepared and sent while the previous one commits. */
const BATCHES_PER_WORKER = 2
/** A restore waits out a smaller difference. A larger one means that a clock is wrong. */
const CLOCK_BEHIND_MS_MAX = 60_000
const UNTOUCHED = 'Nothing was restored; choose another backup'

/** Checks every file that it needs, and only then writes to the target. */
export function restoreBackup(
  host: BackupHost,
  location: string,
  target: RestoreTarget,
  request: RestoreRequest,
): Promise<RestoreResult> {
  return BackupJobContext.run(host, request, async (job) => {
    const chosen = chooseBackup(await listBackups(job, location), location, request.part, request.moment)
    const manifest = await tryReadManifest(job, chosen.backup.path)
    if (isProblem(manifest)) throw damaged([manifest], UNTOUCHED)
    const source = new RestoreSource(job, { ...chosen, manifest }, request.toKeyspace)
    const pin = new BackupPin(job, chosen.backup.path)
    let writer: RestoreWriter | undefined
    let mustRepeat = false
    try {
      await pin.take(source.chunks.map((chunk) => chunkPath(chosen.backup.path, chunk)))
      if (typeof target !== 'function') await new RestoreWriter(job, source, target, request).checkTarget()
      await source.prepare(request.onVerifyProgress)
      // Only a `replace` in place has a use for an empty part. Otherwise its name is mistyped.
      const mayBeEmpty = request.existing === 'replace' && request.toKeyspace === undefined
      if (!mayBeEmpty && !isSamePart(chosen.part, manifest.part) && (await source.isEmpty())) {
        throw emptyPart(`the backup of ${timeOf(chosen.at)}`, chosen.part)
      }
      const copy: FillStore = (store, options) => {
        writer = new RestoreWriter(job, source, store, request)
        return writer.run(options?.isStaged === true)
      }
      return await (typeof target === 'function' ? target(copy) : copy(target))
    } catch (error) {
      mustRepeat = writer?.hasWritten === true
      throw error
    } finally {
      await Promise.all([pin.release({ mustRepeat }), source.close()])
    }
  })
}

interface ChosenBackup extends BackupChoice {
  readonly manifest: Manifest
}

/** A span of the backup's keys, and the one chunk that has rows in it, if any. */
interface ChunkSpan extends KeySpan {
  readonly chunk: Chunk | undefined
}

type ConfigResult = Pick<RestoreResult, 'config' | 'configAt' | 'revoked' | 'revokedUpTo'>

type Pages<T> = AsyncIterable<readonly T[]> | Iterable<readonly T[]>

/** The entries at the chosen version: those of the chunks, and the log's last changes over them. */
class RestoreSource {
  readonly chosen: ChosenBackup
  /** They cover the part, in order. */
  readonly chunkSpans: readonly ChunkSpan[]
  /** Maps a key or a bound of the backup to the target. */
  readonly toTarget: (key: Key) => Key
  /** Has the configuration of the base until `prepare` has read the log. */
  readonly configFinder: ConfigFinder
  readonly #job: BackupJobContext
  #changes: ScratchMap | undefined

  constructor(job: BackupJobContext, chosen: ChosenBackup, toKeyspace: string | undefined) {
    const { manifest, part } = chosen
    this.#job = job
    this.chosen = chosen
    this.configFinder = new ConfigFinder(manifest, chosen.at)
    this.toTarget = toKeyspace === undefined ? (key) => key : (key) => toKeyspace + key.slice(part!.keyspace.length)
    this.chunkSpans = spansOf(part).flatMap((span) => {
      const chunks = manifest.chunks.filter((chunk) => spansOverlap(chunk, span))
      const starts = chunks.slice(1).map(({ start }) => start)
      return cutAt(span, starts).map((chunkSpan, i) => ({ ...chunkSpan, chunk: chunks[i] }))
    })
  }

  /** The chunks that have rows of the part. */
  get chunks(): Chunk[] {
    return [...new Set(this.chunkSpans.flatMap(({ chunk }) => chunk ?? []))]
  }

  /** Rejects with `CORRUPT`, and names all files that are wrong. */
  async prepare(onProgress: RestoreRequest['onVerifyProgress']): Promise<void> {
    const [job, { backup, manifest }] = [this.#job, this.chosen]
    const { chunks } = this
    const problems: FileProblem[] = []
    const totalBytes = chunks.reduce((sum, { bytes }) => sum + bytes, 0)
    let entries = 0
    let bytes = 0
    job.totalBytes = totalBytes
    await job.inParallel(2, chunks, async (chunk) => {
      const problem = await checkChunk(job, backup.path, manifest, chunk)
      if (problem !== undefined) problems.push(problem)
      entries += chunk.entries
      bytes += chunk.bytes
      onProgress?.({ entries, bytes, totalBytes })
    })
    problems.push(...(await this.#foldLog()))
    if (problems.length > 0) throw damaged(problems, UNTOUCHED)
  }

  /** Keeps the last change of each key on disk, because a log can be larger than the memory. */
  async #foldLog(): Promise<FileProblem[]> {
    const [job, { backup, manifest, part, at }] = [this.#job, this.chosen]
    if (backup.log === undefined) return []
    const changes = await job.host.openScratch()
    this.#changes = changes
    const [spans, writer] = [spansOf(part), new ByteWriter()]
    const encode = (row: Row): [Key, Uint8Array] => {
      writeRow(writer, row)
      return [row.key, writer.take()]
    }
    const problems: FileProblem[] = []
    const { configFinder } = this
    for (const file of unbrokenFrom(backup.log, manifest.from).segments.flatMap(({ files }) => files)) {
      if (file.after >= at && file.index === 1 && !configFinder.needsSegmentAfter(file.after)) break
      const problem = await tryFile(job, file.path, async () => {
        for await (const page of readLogFile(job, file, manifest.part)) {
          const rows = page.filter((row) => !configFinder.tryAdd(row) && row.version <= at && isWithin(spans, row.key))
          // A full temporary disk is not the fault of the file.
          await changes.write(rows.map(encode)).catch((error) => job.fail(error))
          job.check()
        }
      })
      if (problem !== undefined) problems.push(problem)
    }
    return problems
  }

  /** The rows of the span's chunk. The file may have changed since it was checked. */
  async load({ chunk }: ChunkSpan): Promise<Uint8Array> {
    if (chunk === undefined) return Buffer.alloc(0)
    const [job, { path }] = [this.#job, this.chosen.backup]
    const rows = await tryFile(job, chunkPath(path, chunk), () => readChunk(job, path, chunk))
    if (isProblem(rows)) throw damaged([rows], 'The file changed during the restore')
    return rows
  }

  /** Yields the span's entries that are alive at `now`, with the keys of the target. */
  async *entries(chunkSpan: ChunkSpan, rows: Uint8Array, now: Version): AsyncGenerator<Row[]> {
    for await (const pairs of zip(pagesOf(rows, this.#job.pageBytes), this.#changed(chunkSpan))) {
      const page: Row[] = []
      for (const [stored, changed] of pairs) {
        const row = (changed ?? stored)!
        const { key, version, expiresAt, value } = row
        if (key < chunkSpan.start || key >= chunkSpan.end || value === undefined || isExpired(row, now)) continue
        page.push(withCreateRevision({ key: this.toTarget(key), version, expiresAt, value }))
      }
      yield page
    }
  }

  async isEmpty(): Promise<boolean> {
    for (const chunkSpan of this.chunkSpans) {
      for await (const page of this.entries(chunkSpan, await this.load(chunkSpan), 0)) if (page.length > 0) return false
    }
    return true
  }

  async *#changed(chunkSpan: ChunkSpan): AsyncGenerator<Row[]> {
    for await (const page of this.#changes?.read(chunkSpan, this.#job.pageBytes) ?? []) {
      yield page.map((bytes) => readRow(new ByteReader(bytes)))
    }
  }

  async close(): Promise<void> {
    await this.#changes?.close()
  }
}

/** Writes a source into one store, as ordinary batches. */
class RestoreWriter {
  readonly #job: BackupJobContext
  readonly #source: RestoreSource
  readonly #store: BackupStore
  readonly #request: RestoreRequest
  readonly #counts = { written: 0, deleted: 0, kept: 0 }
  #hasWritten = false
  #hasEtcdKeys = false
  #now: Version = 0

  constructor(job: BackupJobContext, source: RestoreSource, store: BackupStore, request: RestoreRequest) {
    this.#job = job
    this.#source = source
    this.#store = store
    this.#request = request
  }

  get hasWritten(): boolean {
    return this.#hasWritten
  }

  /** Rejects if the restore cannot succeed. Resolves to how long to wait for the target's clock. */
  async checkTarget(): Promise<number> {
    const [job, store, { part, backup, at }] = [this.#job, this.#store, this.#source.chosen]
    checkOrigin(this.#source.chosen, store.config.clusterId)
    if (this.#request.moment === undefined && backup.summary?.clusterId === store.config.clusterId)
      await checkNoUnfinishedRestore(job, this.#source.chosen)
    await this.#writeConfig(this.#source.configFinder.config, true)
    // A restore that could write, but not end the watches afterwards, must not begin.
    const etcdSpans = part?.keyspace === ETCD_KEYSPACE ? [ETCD_SPAN, ETCD_META_SPAN] : []
    for (const span of [...etcdSpans, ...this.#targetSpans()]) await job.retry(async () => store.checkWritable?.(span))
    for (const span of subtractSpans(spansOf(part), [ETCD_DERIVED]).map((span) => this.#inTarget(span))) {
      const key = this.#request.existing === 'refuse' ? await this.#firstKey(span) : undefined
      if (key === undefined) continue
      const detail = `the target already has entries in keyspace ${splitKeyspace(key)?.keyspace}. Choose an empty target, or set "existing" to keep or replace`
      const remedy = 'add --existing keep or --existing replace'
      throw new CordilleraError('CONFLICT', { detail, details: { remedy } })
    }
    this.#now = await freshVersion(job, store)
    // The log may end far in the future, if the source's clock jumped after the chosen moment.
    let behindMs = 0
    for (const version of [backup.last, at]) {
      behindMs = (version + 1 - this.#now) / TIMESTAMPS_PER_MS
      if (behindMs <= CLOCK_BEHIND_MS_MAX) return behindMs
    }
    if (this.#request.ignoresClock) return 0
    const detail = `the target's clock is ${roughDuration(behindMs)} behind the backup, so versions would go back. Correct the clock. If the backup's time is wrong, choose an earlier moment, or set "ignoreClock"`
    throw new CordilleraError('CONFLICT', { detail, details: { remedy: 'the flag for that is --ignore-clock' } })
  }

  async run(isStaged: boolean): Promise<RestoreResult> {
    const [job, store, { isDryRun, limits = LIMITS }] = [this.#job, this.#store, this.#request]
    // A version from before the restore must never match a restored entry, or come after it.
    for (let behindMs = await this.checkTarget(); behindMs > 0 && !isDryRun; behindMs = await this.checkTarget()) {
      await job.sleep(behindMs)
    }
    const { chunkSpans, chosen } = this.#source
    const { backup, part, at } = chosen
    const siblings = await listWithSiblings(job, backup)
    const restore: UnfinishedRestore = {
      targetId: store.config.clusterId,
      begunAt: this.#now,
      at,
      part: part && { ...part, keyspace: this.#request.toKeyspace ?? part.keyspace },
    }
    const needsMark = !isDryRun && !isStaged
    let isMarked = false
    const ranges = store.isStandalone ? [chunkSpans] : groupIntoRanges(chunkSpans, limits.rangeBytes)
    try {
      isMarked = needsMark && (await tryMark(job, backup, restore))
      await this.#fill(clipSpans(chunkSpans, ETCD_LEASES))
      for (let from = 0; from < ranges.length; from += limits.rangesPerWave) {
        const wave = ranges.slice(from, from + limits.rangesPerWave)
        // The next wave's first bound ends this wave's last range.
        if (!isDryRun) await this.#presplit(ranges.slice(from + 1, from + 1 + limits.rangesPerWave))
        await job.inParallel(Math.max(WORKERS_MIN, store.config.nodeCount()), wave, (range) =>
          this.#fill(subtractSpans(range, [ETCD_META_SPAN])),
        )
      }
      if (!isDryRun) await this.#resetHistory()
      if (this.#hasEtcdKeys && !isDryRun) await compactEtcd(job, store)
      const configResult = await this.#restoreConfig(siblings)
      if (needsMark) await clearMarks(job, siblings, restore)
      return { at, ...this.#counts, ...configResult }
    } catch (error) {
      if (needsMark && !this.#hasWritten) await unmark(job, backup, restore)
      // The watches have seen a part of the restore. The caller needs the first error, not this
      // one.
      if (this.#hasWritten)
        await waitAtMost(
          job.host.clock,
          LAST_RESET_MS,
          this.#resetHistoryOnce().catch(() => {}),
        )
      throw this.#hasWritten && error instanceof CordilleraError ? this.#stopped(error, needsMark && !isMarked) : error
    }
  }

  /**
   * A watch may have resumed here at a version of the backup's database. The target's changes never
   * delete the keys that only that database had, so the watch must start over.
   *
   * etcd's watches always must. Kubernetes refuses the event of a key that returns with its old
   * `create_revision`, and resumes after that revision, without the rest of its events.
   */
  #spansWithWrongWatches(): KeySpan[] {
    const isForeign = this.#source.chosen.manifest.clusterId !== this.#store.config.clusterId
    if (isForeign) return this.#targetSpans()
    return this.#hasEtcdKeys ? [ETCD_SPAN] : []
  }

  async #resetHistory(): Promise<void> {
    const spans = this.#spansWithWrongWatches()
    if (spans.length === 0) return
    const before = await freshVersion(this.#job, this.#store)
    for (const span of spans) await this.#job.retry(() => this.#store.spans.resetHistory(span, before))
  }

  /** Bypasses the job, which refuses all calls once it has failed. */
  async #resetHistoryOnce(): Promise<void> {
    const spans = this.#spansWithWrongWatches()
    if (spans.length === 0) return
    const snapshot = await this.#store.openSnapshot()
    snapshot.close()
    for (const span of spans) await this.#store.spans.resetHistory(span, snapshot.version)
  }

  /** The error describes one batch, and may claim that nothing was written. */
  #stopped(cause: CordilleraError, lacksMark: boolean): CordilleraError {
    const { written } = this.#counts
    const again = this.#request.existing === 'keep' ? 'keep' : 'replace'
    const detail = `the restore stopped after ${written} entries: ${cause.message}`
    // Without a mark, nothing keeps a repetition from taking a backup of the half-restored target.
    const from = lacksMark ? ` from ${this.#source.chosen.backup.path}` : ''
    const remedy = `remove the cause, then restore again${from} with --existing ${again}`
    return new CordilleraError(cause.code, { detail, details: { ...cause.details, written, remedy }, cause })
  }

  /** Splits only where the target is empty. Elsewhere its ranges already fit its data. */
  async #presplit(ranges: readonly (readonly ChunkSpan[])[]): Promise<void> {
    const keys: Key[] = []
    for (const range of ranges) {
      const span = this.#inTarget(range[0]!)
      if (splitKeyspace(span.start) !== undefined && (await this.#firstKey(span)) === undefined) keys.push(span.start)
    }
    if (keys.length === 0) return
    await this.#store.spans.presplit(keys).catch((error) => {
      // The ranges will then split as they grow.
      if (!hasCode(error, 'PERMISSION_DENIED') && !hasCode(error, 'UNAVAILABLE')) throw error
    })
  }

  async #fill(chunkSpans: readonly ChunkSpan[]): Promise<void> {
    if (chunkSpans.length === 0) return
    const [job, source, { existing }] = [this.#job, this.#source, this.#request]
    const writes: Promise<void>[] = []
    let loading = inBackground(source.load(chunkSpans[0]!))
    try {
      for (const [i, chunkSpan] of chunkSpans.entries()) {
        const wanted = source.entries(chunkSpan, await loading, this.#now)
        if (i + 1 < chunkSpans.length) loading = inBackground(source.load(chunkSpans[i + 1]!))
        // The scan stays ahead of the writes, so it never sees them.
        const found =
          existing === 'refuse'
            ? []
            : scanSpan(job, this.#store, this.#inTarget(chunkSpan), { values: existing === 'replace' })
        for await (const pairs of zip<Row, Row>(wanted, found)) {
          await job.throttle(pairs.reduce((sum, [row, stored]) => sum + bytesOf((row ?? stored)!), 0))
          writes.push(this.#apply(pairs).catch((error) => job.fail(error)))
          if (writes.length >= BATCHES_PER_WORKER) await writes.shift()
        }
      }
    } finally {
      await Promise.all(writes)
    }
  }

  async #apply(pairs: readonly Pair<Row, Row>[]): Promise<void> {
    const { existing, isDryRun } = this.#request
    this.#hasEtcdKeys ||= pairs.some(([row, stored]) => spanContains(ETCD_SPAN, (row ?? stored)!.key))
    // A dry run has not written the leases that come with a whole keyspace.
    const leases = new RestoreLeaseLookup(isDryRun && !this.#source.chosen.part?.prefix ? [] : pairs)
    await leases.read(this.#job, this.#store)
    const ifVersion = existing === 'keep' ? 0 : undefined
    const operations: WriteOperation[] = []
    let entries = 0
    let bytes = 0
    for (const [row, stored] of pairs) {
      if (row === undefined || leases.hasEnded(row)) {
        if (existing === 'replace' && stored !== undefined) operations.push({ key: stored.key, value: undefined })
        continue
      }
      entries++
      bytes += bytesOf(row)
      if (stored !== undefined && (existing === 'keep' || isSameEntry(row, withCreateRevision(stored)))) continue
      operations.push({ key: row.key, value: row.value, expiresAt: row.expiresAt, ifVersion })
    }
    const done = isDryRun ? operations : await this.#write(operations, leases)
    if (done === 'again') return this.#apply(pairs)
    const written = done.reduce((sum, { value }) => sum + Number(value !== undefined), 0)
    this.#counts.written += written
    this.#counts.deleted += done.length - written
    this.#counts.kept += entries - written
    this.#job.advance(entries, bytes)
  }

  /** Resolves to the operations that were written. `keep` drops keys that have just appeared. */
  async #write(
    operations: readonly WriteOperation[],
    leases: RestoreLeaseLookup,
  ): Promise<readonly WriteOperation[] | 'again'> {
    if (operations.length === 0) return operations
    try {
      await this.#job.retry(() => this.#store.restore(leases.withIndex(operations)), needsNewSnapshot)
      this.#hasWritten = true
      return operations
    } catch (error) {
      this.#hasWritten ||= hasCode(error, 'OUTCOME_UNKNOWN')
      if (!hasCode(error, 'VERSION_MISMATCH')) throw error
    }
    // The only other conditions are those on leases.
    if (this.#request.existing !== 'keep') return 'again'
    const missing = new Map(operations.map((operation) => [operation.key, operation]))
    const span = { start: operations[0]!.key, end: keyAfter(operations.at(-1)!.key) }
    for await (const page of scanSpan(this.#job, this.#store, span, { values: false })) {
      for (const { key } of page) missing.delete(key)
    }
    return missing.size === operations.length ? 'again' : this.#write([...missing.values()], leases)
  }

  get #configMode(): NonNullable<RestoreRequest['config']> {
    return this.#request.config ?? (this.#source.chosen.part === null ? 'missing' : 'skip')
  }

  async #restoreConfig(siblings: readonly Backup[]): Promise<ConfigResult> {
    const [store, mode, { chosen, configFinder }] = [this.#store, this.#configMode, this.#source]
    if (mode === 'skip') return { config: [] }
    const { clusterId } = chosen.manifest
    const configAt = configFinder.otherVersion
    // `checkTarget` has refused a backup without a configuration.
    const saved = { config: configFinder.config!, upTo: configAt ?? chosen.at }
    // `replace` is the way to undo a wrong change of rights.
    const filter = new RevocationFilter(this.#job, saved, { tokensOnly: mode === 'replace' })
    if ((await this.#writeConfig(saved.config, true)).some(isUserOrRole)) {
      await filter.applyLocation(rootOf(chosen.backup), siblings, clusterId)
      // A target of `missing` has no users. If it had any, they may have come from this backup.
      if (mode === 'missing' || clusterId === store.config.clusterId) await filter.applyTarget(store)
    }
    const config = await this.#writeConfig(filter.config, this.#request.isDryRun)
    return {
      config,
      ...(config.length > 0 && configAt !== undefined && { configAt }),
      ...(config.some(isUserOrRole) && { revoked: filter.revoked, revokedUpTo: filter.upTo }),
    }
  }

  async #writeConfig(config: string | null, isDryRun: boolean): Promise<readonly string[]> {
    const [mode, { manifest, backup }] = [this.#configMode, this.#source.chosen]
    if (mode === 'skip') return []
    if (config === null) {
      throw notFound(`the backup holds ${describePart(manifest.part)}, and no users or settings`)
    }
    const write = (isDryRun: boolean) =>
      this.#job.retry(
        () => this.#store.config.writeConfig({ config, replaces: mode === 'replace', isDryRun }),
        isTransientOrUnknown,
      )
    const planned = await write(true).catch((error) => {
      throw hasCode(error, 'CORRUPT')
        ? damaged(
            [{ path: `${backup.path}/${MANIFEST}`, detail: error.message }],
            'Set "config" to skip to restore only the data',
          )
        : error
    })
    // The plan is the result, because a repeated call does not list what the first one wrote.
    if (!isDryRun) await write(false)
    return planned
  }

  #firstKey(span: KeySpan): Promise<Key | undefined> {
    return this.#job.retry(() => firstKey(this.#store, span), needsNewSnapshot)
  }

  #targetSpans(): KeySpan[] {
    return spansOf(this.#source.chosen.part).map((span) => this.#inTarget(span))
  }

  #inTarget({ start, end }: KeySpan): KeySpan {
    return { start: this.#source.toTarget(start), end: this.#source.toTarget(end) }
  }
}

function isUserOrRole(written: string): boolean {
  return /^(user|role) /.test(written)
}

function isSameEntry(a: Row, b: Row): boolean {
  return a.expiresAt === b.expiresAt && Buffer.compare(a.value!, b.value!) === 0
}

/** Each group becomes one range. */
function groupIntoRanges(chunkSpans: readonly ChunkSpan[], rangeBytes: number): ChunkSpan[][] {
  const groups: ChunkSpan[][] = [[]]
  let bytes = 0
  for (const chunkSpan of chunkSpans) {
    const size = chunkSpan.chunk?.rowsBytes ?? 0
    if (bytes > 0 && size > 0 && bytes + size > rangeBytes) {
      groups.push([])
      bytes = 0
    }
    groups.at(-1)!.push(chunkSpan)
    bytes += size
  }
  return groups
}

type Pair<A, B> = readonly [A | undefined, B | undefined]

/** Pairs two sorted streams by key. Each result ends where a page of either stream does. */
async function* zip<A extends { key: Key }, B extends { key: Key }>(a: Pages<A>, b: Pages<B>) {
  const [left, right] = [new PageCursor(a), new PageCursor(b)]
  try {
    for (;;) {
      await left.fill()
      await right.fill()
      if (left.isDone && right.isDone) return
      const pairs: Pair<A, B>[] = []
      do {
        const [x, y] = [left.head, right.head]
        const isLeft = x !== undefined && (y === undefined || x.key <= y.key)
        const isRight = y !== undefined && (x === undefined || y.key <= x.key)
        pairs.push([isLeft ? left.take() : undefined, isRight ? right.take() : undefined])
      } while ((left.head ?? right.head) && (left.head || left.isDone) && (right.head || right.isDone))
      yield pairs
    }
  } finally {
    await Promise.all([left.close(), right.close()])
  }
}

class PageCursor<T> {
  isDone = false
  readonly #pages: AsyncGenerator<readonly T[]>
  #page: readonly T[] = []
  #at = 0

  constructor(pages: Pages<T>) {
    this.#pages = (async function* () {
      yield* pages
    })()
  }

  get head(): T | undefined {
    return this.#page[this.#at]
  }

  take(): T {
    return this.#page[this.#at++]!
  }

  async fill(): Promise<void> {
    while (this.head === undefined && !this.isDone) {
      const { done = false, value } = await this.#pages.next()
      this.isDone = done
      this.#page = value ?? []
      this.#at = 0
    }
  }

  close(): Promise<unknown> {
    return this.#pages.return(undefined)
  }
}
