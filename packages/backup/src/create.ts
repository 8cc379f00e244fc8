import { Buffer } from 'node:buffer'
import { crc32 } from 'node:zlib'
import {
  assert,
  ByteWriter,
  CordilleraError,
  hasCode,
  ignoreCoded,
  isTransientOrUnknown,
  type Key,
  shortestBetween,
  type Version,
} from '@cordillera/base'
import type { BackupInfo, CopyOptions } from '@cordillera/database'
import {
  type KeySpan,
  occupiedParts,
  type ScanBounds,
  type ScanEntry,
  SYSTEM_SPAN,
  TIMESTAMPS_PER_MS,
} from '@cordillera/ranges'
import {
  BackupJobContext,
  freshVersion,
  inBackground,
  type ScanOptions,
  scanPage,
  scanSpan,
} from './backup-job-context.js'
import { type Backup, inSeries, listBackups } from './catalog.js'
import {
  bytesOf,
  type Chunk,
  encodeManifest,
  FILE_BYTES,
  FOLDER_NAME,
  folderName,
  MANIFEST,
  totalOf,
  writeRow,
} from './format.js'
import type { BackupHost, SourceStore } from './host.js'
import {
  chunkPath,
  deleteFolder,
  isProblem,
  readChunkFile,
  requireSpace,
  tryFile,
  tryReadManifest,
} from './location.js'
import { cutAt, emptyPart, type KeyspacePart, spansOf } from './part.js'
import { deleteUnlessPinned } from './pin.js'

export interface CreateOptions extends CopyOptions {
  readonly part: KeyspacePart
  /** How many backups of this series remain. Bases do not count, and are never deleted. */
  readonly keep?: number | undefined
  /** Makes it a base: each page has its own snapshot, and a log makes up for the differences. */
  readonly base?: {
    readonly log: string
    /** The log has every change after this version. */
    readonly from: Version
    /** Resolves once the log is durable up to the version. */
    logged(version: Version): Promise<void>
  }
}

export type CreatedBackup = Omit<BackupInfo, 'time'>

/** Lets a cluster read from several leaders at once. Each worker buffers a file in memory. */
const WORKERS = 4
/** A span that outgrows a file is cut into chunks of this size, which leaves them room to grow. */
const CHUNK_BYTES = FILE_BYTES / 2
/** The bounds of smaller chunks are dropped, so that neighbours merge. */
const KEPT_CHUNK_BYTES_MIN = 1 << 20
/** A younger partial folder may belong to a backup that is still running. */
const PARTIAL_AGE_MAX = 86_400_000 * TIMESTAMPS_PER_MS
/** A backup that is further ahead was stamped by a wrong clock, and waiting would not help. */
const LAST_AHEAD_MS_MAX = 60_000

/** Writes one backup into a new folder. After a failure, the location has no new backup. */
export function createBackup(
  host: BackupHost,
  store: SourceStore,
  location: string,
  options: CreateOptions,
): Promise<CreatedBackup> {
  const { part, keep, base } = options
  let advice = ''
  return BackupJobContext.run(host, options, async (job) => {
    const { clusterId } = store.config
    await job.files.makeFolder(location)
    const now = await freshVersion(job, store)
    await deleteLeftovers(job, location, now)
    const listSeries = async () => inSeries(await listBackups(job, location), clusterId, part)
    let series = await listSeries()
    const damaged = new Set<string>()
    // A full location has no room for this backup, so `keep` must apply before it too.
    if (keep !== undefined && plainBefore(series, now).length > keep) {
      // The new backup may fail, so the ones that stay must be intact. A folder that cannot be
      // deleted must not prevent it, so only the second attempt below reports that.
      await keepNewest(job, location, plainBefore(series, now), keep, async ({ name, path }) => {
        if (!(await isIntact(job, path))) damaged.add(name)
        return !damaged.has(name)
      }).catch(ignoreCoded)
      series = await listSeries()
    }
    if (base === undefined) advice = adviseOnSpace(await job.files.list(location), plainBefore(series, now), keep)
    await requireSpace(job, location)
    const last = series.at(-1)
    if (last !== undefined) await waitUntilAfter(job, store, last.first, now)
    const manifest = last && (await tryReadManifest(job, last.path))
    const previous = {
      folder: last?.path ?? '',
      chunks: manifest === undefined || isProblem(manifest) ? [] : manifest.chunks,
    }
    const partial = `${location}/${folderName(now)}.partial`
    let created: CreatedBackup
    try {
      await job.files.makeFolder(partial)
      const writer = new BackupChunkWriter(job, store, partial, previous)
      const { config, to } = await writer.copy(part, base !== undefined)
      const { chunks } = writer
      // A part that has had entries may become empty. Otherwise its name is probably mistyped.
      if (part !== null && chunks.length === 0 && last === undefined) {
        throw emptyPart('the database', part, 'check the spelling, or write an entry before the first backup')
      }
      const bytes = encodeManifest({
        clusterId,
        part,
        from: base?.from ?? to,
        to,
        log: base?.log ?? null,
        config,
        chunks,
      })
      if (base !== undefined) await job.wait(base.logged(to))
      // A backup must not have a write that its database could still lose.
      if (store.sync) await job.wait(store.sync())
      await job.files.write(`${partial}/${MANIFEST}`, bytes)
      await job.files.syncFolder(partial)
      const path = `${location}/${folderName(to)}`
      created = { path, at: to, ...totalOf(chunks), writtenBytes: writer.writtenBytes + bytes.length }
      await job.files.rename(partial, path)
    } catch (error) {
      job.fail(error)
      await job.cleanUp(partial)
      throw hasCode(error, 'SNAPSHOT_EXPIRED') ? overtaken(error) : error
    }
    await job.files.syncFolder(location)
    // A cluster with full disks cannot record it, and still needs its backups.
    if (part === null) await store.config.recordBackup(created.at).catch(ignoreCoded)
    if (keep !== undefined) {
      // Only older backups go. Two that end together would otherwise delete each other.
      const older = plainBefore(await listSeries(), created.at)
      await keepNewest(job, location, older, keep - 1, ({ name }) => !damaged.has(name))
    }
    return created
  }).catch((error) => {
    // Without a path, it is the database's disk that is full.
    if (advice === '' || !hasCode(error, 'DISK_FULL') || error.details?.path === undefined) throw error
    const { message, details } = error
    throw new CordilleraError('DISK_FULL', { detail: `${message}. ${advice}`, details, cause: error })
  })
}

/**
 * Backups are ordered by version. A read-only database cannot record the versions that it issues,
 * so after a crash its backup may be some seconds ahead of the next writer.
 */
async function waitUntilAfter(job: BackupJobContext, store: SourceStore, last: Version, known: Version): Promise<void> {
  for (let now = known; now <= last; now = await freshVersion(job, store)) {
    const aheadMs = (last + 1 - now) / TIMESTAMPS_PER_MS
    if (aheadMs > LAST_AHEAD_MS_MAX) return
    await job.sleep(Math.ceil(aheadMs))
  }
}

async function deleteLeftovers(job: BackupJobContext, location: string, now: Version): Promise<void> {
  const names = await job.files.list(location)
  if (names.includes(MANIFEST)) {
    throw new CordilleraError('CONFIG_INVALID', { detail: `${location} is a backup; choose the folder that holds it` })
  }
  for (const name of names) {
    const [, version, suffix] = FOLDER_NAME.exec(name) ?? []
    const isLeftover = suffix === '.deleting' || (suffix === '.partial' && now - Number(version) > PARTIAL_AGE_MAX)
    if (isLeftover) await deleteFolder(job, location, name)
  }
}

/** The backups of a series that `keep` applies to, newest first. */
function plainBefore(series: readonly Backup[], version: Version): Backup[] {
  return series.filter(({ log, first }) => log === undefined && first < version).reverse()
}

/** Deletes the backups that follow the first `keep` that count. */
async function keepNewest(
  job: BackupJobContext,
  location: string,
  newestFirst: readonly Backup[],
  keep: number,
  counts: (backup: Backup) => boolean | Promise<boolean>,
): Promise<void> {
  let kept = 0
  for (const backup of newestFirst) {
    if (kept === keep) await deleteUnlessPinned(job, location, backup.name)
    else if (await counts(backup)) kept++
  }
}

/** Reads every file of a backup, and compares its checksum. */
async function isIntact(job: BackupJobContext, folder: string): Promise<boolean> {
  const manifest = await tryReadManifest(job, folder)
  if (isProblem(manifest)) return false
  for (const chunk of manifest.chunks) {
    if (isProblem(await tryFile(job, chunkPath(folder, chunk), () => readChunkFile(job, folder, chunk)))) return false
  }
  return true
}

/** Says how to make room in a location, given its names and the backups that `keep` applies to. */
function adviseOnSpace(names: readonly string[], own: readonly Backup[], keep = own.length): string {
  const kept = Math.min(keep, own.length)
  const ownNames = new Set(own.map(({ name }) => name))
  const others = names.filter((name) => FOLDER_NAME.test(name) && !ownNames.has(name)).sort()
  const advice: string[] = []
  if (kept > 0) {
    const orFewer = kept > 1 ? `, or keep fewer than ${kept}` : ''
    advice.push(`The volume needs room for one backup more than --keep, so enlarge it${orFewer}`)
  }
  if (others.length > 0) {
    advice.push(
      `--keep does not apply to ${others.length} of the folders, such as ${others[0]}`,
      'Delete those that are unfinished, damaged or from an earlier database, if you no longer need them',
    )
  }
  return advice.join('. ')
}

function overtaken(cause: unknown): CordilleraError {
  const detail =
    'this process was paused or cut off for too long, and its snapshot has expired. No backup was made; try again'
  return new CordilleraError('SNAPSHOT_EXPIRED', { detail, cause })
}

/** One page of a scan, as rows. */
interface Page {
  readonly rows: Buffer
  readonly first: Key
  readonly last: Key
  readonly entries: number
  readonly bytes: number
}

/** Scans a part, and puts its chunks into a folder. */
class BackupChunkWriter {
  readonly chunks: Chunk[] = []
  writtenBytes = 0
  readonly #job: BackupJobContext
  readonly #store: SourceStore
  readonly #folder: string
  readonly #previous: { readonly folder: string; readonly chunks: readonly Chunk[] }
  readonly #previousByHash: ReadonlyMap<string, Chunk>
  readonly #rows = new ByteWriter()
  readonly #estimate: BackupSizeEstimator

  constructor(
    job: BackupJobContext,
    store: SourceStore,
    folder: string,
    previous: { folder: string; chunks: readonly Chunk[] },
  ) {
    this.#job = job
    this.#store = store
    this.#folder = folder
    this.#previous = previous
    this.#previousByHash = new Map(previous.chunks.map((chunk) => [chunk.sha256, chunk]))
    this.#estimate = new BackupSizeEstimator(job, store)
  }

  /** Resolves to the configuration, and to the newest snapshot that was read. */
  async copy(part: KeyspacePart, isBase: boolean): Promise<{ config: string | null; to: Version }> {
    const [job, store] = [this.#job, this.#store]
    const spans = part === null ? [SYSTEM_SPAN, ...spansOf(part)] : spansOf(part)
    let snapshot = await job.retry(() => store.openSnapshot(undefined, spans))
    const { version } = snapshot
    let to = version
    const onSnapshot = (read: Version): void => {
      to = Math.max(to, read)
    }
    try {
      const config =
        part === null ? await job.retry(() => store.config.readConfig(version), isTransientOrUnknown) : null
      if (isBase) {
        snapshot.close()
        snapshot = { version, close: () => {} }
      }
      this.#estimate.begin(spansOf(part))
      const scan = { at: isBase ? undefined : version, values: true, isBackground: true, onSnapshot }
      await job.inParallel(store.isStandalone ? 1 : WORKERS, await this.#plan(part, scan), (span) =>
        this.#copySpan(span, scanSpan(job, store, span, scan)),
      )
      this.chunks.sort((a, b) => (a.start < b.start ? -1 : 1))
      return { config, to }
    } finally {
      snapshot.close()
    }
  }

  /** Keeps the bounds of the last backup, so that unchanged spans give the same files again. */
  async #plan(part: KeyspacePart, options: ScanOptions): Promise<KeySpan[]> {
    const large = this.#previous.chunks.filter(({ rowsBytes }) => rowsBytes >= KEPT_CHUNK_BYTES_MIN)
    const bounds = large.flatMap(({ start, end }) => [start, end])
    const starts = new Set(large.map(({ start }) => start))
    const scan = (page: ScanBounds) => this.#job.retry(() => scanPage(this.#store, page, options).catch(ignoreCoded))
    const planned: KeySpan[] = []
    for (const span of spansOf(part).flatMap((whole) => cutAt(whole, bounds))) {
      const parts = starts.has(span.start) ? [span] : this.#store.splitByRange(span)
      const hasGap = parts.some(({ end }, i) => end !== (parts[i + 1]?.start ?? span.end))
      assert(!hasGap, 'the scans of a backup leave no gap')
      planned.push(...(await occupiedParts(parts, scan)))
    }
    return planned
  }

  async #copySpan(span: KeySpan, scan: AsyncIterable<readonly ScanEntry[]>): Promise<void> {
    const pages: Page[] = []
    let { start } = span
    let buffered = 0
    let writing: Promise<void> | undefined
    for await (const entries of scan) {
      const page = this.#encode(entries)
      pages.push(page)
      buffered += page.rows.length
      this.#job.advance(page.entries, page.bytes)
      await this.#job.throttle(page.bytes)
      while (buffered > FILE_BYTES && pages.length > 1) {
        const taken: Page[] = []
        for (const before = buffered; before - buffered < CHUNK_BYTES && pages.length > 1;) {
          buffered -= pages[0]!.rows.length
          taken.push(pages.shift()!)
        }
        // A restore may split here, and a short bound also keeps the manifest small.
        const end = shortestBetween(taken.at(-1)!.last, pages[0]!.first)
        await writing
        writing = inBackground(this.#write({ start, end }, taken))
        start = end
      }
    }
    await writing
    if (pages.length > 0) await this.#write({ start, end: span.end }, pages)
  }

  #encode(entries: readonly ScanEntry[]): Page {
    let bytes = 0
    for (const entry of entries) {
      writeRow(this.#rows, entry)
      bytes += bytesOf(entry)
    }
    return {
      rows: this.#rows.take(),
      first: entries[0]!.key,
      last: entries.at(-1)!.key,
      entries: entries.length,
      bytes,
    }
  }

  async #write(span: KeySpan, pages: readonly Page[]): Promise<void> {
    const { host, files } = this.#job
    const rows = Buffer.concat(pages.map((page) => page.rows))
    const sha256 = await host.codec.sha256(rows)
    let checksum = await this.#tryLink(sha256)
    if (checksum === undefined) {
      const compressed = await host.codec.gzip(rows)
      await requireSpace(this.#job, this.#folder)
      await files.write(chunkPath(this.#folder, { sha256 }), compressed)
      this.writtenBytes += compressed.length
      checksum = crc32(compressed)
    }
    const chunk = { ...span, sha256, rowsBytes: rows.length, crc32: checksum, ...totalOf(pages) }
    this.chunks.push(chunk)
    this.#estimate.onChunk(chunk)
  }

  /** Links the same file of the last backup, unless it is damaged. Resolves to its checksum. */
  async #tryLink(sha256: string): Promise<number | undefined> {
    const [job, { folder }] = [this.#job, this.#previous]
    const same = this.#previousByHash.get(sha256)
    if (same === undefined) return undefined
    const path = chunkPath(folder, same)
    if (isProblem(await tryFile(job, path, () => readChunkFile(job, folder, same)))) return undefined
    return (await job.files.tryLink(path, chunkPath(this.#folder, same))) ? same.crc32 : undefined
  }
}

/** Stores know only compressed sizes, so finished chunks show how these relate to the data. */
class BackupSizeEstimator {
  readonly #job: BackupJobContext
  readonly #store: SourceStore
  #total: Promise<number> | undefined
  readonly #sampled = { stored: 0, bytes: 0 }

  constructor(job: BackupJobContext, store: SourceStore) {
    this.#job = job
    this.#store = store
  }

  begin(spans: readonly KeySpan[]): void {
    if (!this.#job.reportsProgress) return
    const measure = async (): Promise<number> => {
      const sizes = await Promise.all(spans.map((span) => this.#store.spans.approximateBytes(span)))
      const stored = sizes.reduce((sum, size) => sum + size, 0)
      this.#job.totalBytes = stored
      return stored
    }
    this.#total = inBackground(measure())
  }

  /** Samples one chunk at a time. The first failure ends the estimates, and not the backup. */
  onChunk({ start, end, bytes }: Chunk): void {
    const total = this.#total
    if (total === undefined) return
    this.#total = undefined
    const sample = async (): Promise<void> => {
      const stored = await total
      this.#job.check()
      this.#sampled.stored += await this.#store.spans.approximateBytes({ start, end })
      this.#sampled.bytes += bytes
      if (this.#sampled.stored > 0)
        this.#job.totalBytes = Math.round((stored * this.#sampled.bytes) / this.#sampled.stored)
      this.#total = total
    }
    inBackground(sample())
  }
}
