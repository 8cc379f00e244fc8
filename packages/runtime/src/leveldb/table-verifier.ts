import { Buffer } from 'node:buffer'
import { appendFile, open, readFile, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { type Clock, CordilleraError, hasCode, type Logger, mapLimited, type Timer } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import type { BoundedSpan, EngineOwner } from '@cordillera/storage'
import { CompactionInputs } from './compaction-inputs.js'
import { crc32c } from './crc32c.js'
import type { VerifiedTables } from './iterator-memory.js'
import { findFlippedBits, LOG_BLOCK_BYTES, type TableFile, tryReadManifest } from './leveldb-files.js'
import { replaceFile, tryRepairOpenTable } from './repair-tables.js'
import { estimateSize, type TableSizes } from './table-sizes.js'
import { damaged, listTables, nameOf, readTable, verifyTable } from './verify-tables.js'

/** Each line has a checksum and a {@link Check}. The last line of a table counts. */
export const VERIFIED = 'VERIFIED'

interface Check extends TableSizes {
  readonly number: number
  /** The file's size, inode and change time, or `DAMAGED`. */
  readonly stamp: string
  readonly atMs: number
}

const DAMAGED = 'damaged'
const COPIED = 'was damaged, and a compaction has copied its rows'
/** Under load, compactions replace many tables within this time. Those are never read. */
const PASS_MS = 5_000
/** The pause between two postponed tables. A process that is done can exit in it. */
const POSTPONED_PAUSE_MS = 100
/** Damage at rest is rare, and each round reads the whole database. */
const DUE_MS = 24 * 3_600_000
/** A start verifies tables with older checks whatever that costs, so this must be rare. */
const EXPIRED_MS = 30 * DUE_MS
/**
 * How long a check counts for `verify`. Otherwise each page of a backup would read whole tables.
 */
const FRESH_MS = 10_000
/** Bounds the delay of a start. Many short runs still get through all tables. */
const DUE_BYTES_PER_START = 64 << 20
/** Two changes within this time may leave the same change time. */
const FILE_TIME_MS = 2_000
/** The same error can return in every pass, which would flood the log. */
const WARNING_INTERVAL_MS = 600_000

/** Decides when to verify each table, and remembers the results. See decision 0010. */
export class TableVerifier {
  /** Set once a table of the open database is found damaged. */
  failure: CordilleraError | undefined
  /** Repeated checks are saved only along with other writes, so an idle database writes nothing. */
  maySave = false
  /** Without an owner, the tables of the open database are never repaired. */
  owner: EngineOwner | undefined
  /** Replaced by each pass that finds new tables. */
  verified: VerifiedTables = { tables: [], logNumber: 0 }
  readonly #directory: string
  readonly #clock: Clock
  readonly #logger: Logger | undefined
  readonly #inputs: CompactionInputs
  /** In the order in which the tables are checked again. */
  readonly #checks = new Map<number, Check>()
  readonly #unsaved = new Set<Check>()
  /** See {@link verifyClosed}. A table stays here even if a compaction replaces it. */
  readonly #postponed = new Map<TableFile, { readonly source: string }>()
  #savedLines = 0
  #tables: readonly TableFile[] = []
  #logNumber = 0
  /** Equals `#tables` while none of them is new. */
  #checkedTables: readonly TableFile[] | undefined
  #warnedAtMs = Number.NEGATIVE_INFINITY
  #manifest: { readonly path: string; readonly inode: bigint; end: number } | undefined
  #last: Promise<void> = Promise.resolve()
  #timer: Timer | undefined
  #isSuspect = false
  /** True until the tables of the last failed read are verified. */
  #isInvestigating = false
  #isClosed = false

  constructor(directory: string, clock: Clock, logger?: Logger) {
    this.#directory = directory
    this.#clock = clock
    this.#logger = logger
    this.#inputs = new CompactionInputs(directory)
  }

  /**
   * Call before LevelDB opens. Changes nothing if it throws `STATE_DAMAGED`.
   *
   * `source` is a directory that keeps the same tables, whatever LevelDB does to this one. With it,
   * a table that has passed before and still has its size is verified later, and from there.
   */
  async verifyClosed(verifiesAll: boolean, source?: string): Promise<void> {
    const tables = await listTables(this.#directory)
    this.#postponed.clear()
    await this.#load()
    const failed = [...this.#checks.values()].filter(({ stamp }) => stamp === DAMAGED)
    for (const { number } of failed) {
      if (!tables.some((table) => table.number === number)) throw damaged(nameOf(number), COPIED)
    }
    let bytesLeft = DUE_BYTES_PER_START
    const oldestFirst = tables.toSorted((a, b) => this.#ageOf(b) - this.#ageOf(a))
    await mapLimited(oldestFirst, 2, async (table) => {
      const { stamp, changedMs, bytes } = await this.#stat(table)
      const check = this.#checks.get(table.number)
      if (!verifiesAll && check?.stamp === stamp && this.#ageOf(table) < EXPIRED_MS) {
        const isDue = this.#ageOf(table) >= DUE_MS || check.atMs - changedMs < FILE_TIME_MS
        if (!isDue || bytesLeft <= 0) return
        bytesLeft -= table.bytes
      }
      // A failed read or check resets the time of a check.
      const mayWait = !verifiesAll && check !== undefined && check.atMs > 0 && bytes === table.bytes
      if (source !== undefined && mayWait) this.#postponed.set(table, { source })
      else await this.#verify(table, readTable)
    })
    // These tables have passed now. A compaction may replace them before that is saved.
    if (failed.length > 0) await rm(join(this.#directory, VERIFIED), { force: true })
  }

  /** Call once LevelDB is open. It keeps one manifest until it closes. */
  start(): Promise<void> {
    this.#schedule()
    return this.#enqueue(async () => {
      const path = join(this.#directory, (await readFile(join(this.#directory, 'CURRENT'), 'utf8')).trim())
      this.#manifest = { path, inode: (await stat(path, { bigint: true })).ino, end: 0 }
      this.maySave = true
      await this.#verifyNew()
    })
  }

  /** Scales the span's size on disk by the ratios of its tables. Reads only unverified tables. */
  async uncompressedBytes(span: BoundedSpan, diskBytes: number): Promise<number> {
    const estimate = estimateSize(this.#checks.values(), span, diskBytes)
    if (estimate.isReliable) return estimate.bytes
    await this.#enqueue(() => this.#verifyNew())
    return estimateSize(this.#checks.values(), span, diskBytes).bytes
  }

  /** Call after a manual compaction, so that its space is free when it ends. Never rejects. */
  onCompacted(): Promise<void> {
    return this.#enqueue(() => this.#readManifest().then(() => this.#verifyReplaced()))
  }

  /** See `StateEngine.verify`. */
  async verify(spans: readonly Span[]): Promise<void> {
    let isComplete = false
    await this.#enqueue(async () => {
      isComplete = await this.#verifySpans(spans)
    })
    if (this.failure !== undefined) throw this.failure
    if (isComplete) return
    if (this.#isClosed) throw new CordilleraError('CLOSED')
    const detail = 'a table of the state database cannot be verified; see "verification-postponed" in the log'
    throw new CordilleraError('UNAVAILABLE', { detail })
  }

  /**
   * Call when a read or a compaction has met damage. The tables of `spans` are verified at once.
   * The damage may lie elsewhere, so the first call also makes all tables due.
   */
  suspect(spans: readonly Span[]): void {
    if (this.#isInvestigating) return
    this.#isInvestigating = true
    const isFirst = !this.#isSuspect
    this.#isSuspect = true
    const investigate = async (): Promise<void> => {
      if (isFirst) {
        for (const check of [...this.#checks.values()]) this.#remember({ ...check, atMs: 0 })
        this.maySave = true
      }
      await this.#verifySpans(spans)
    }
    void this.#enqueue(investigate).then(() => {
      this.#isInvestigating = false
    })
  }

  /** Verifies the newest tables while they are still cached, which spares the next start. */
  close(): Promise<void> {
    this.#timer?.cancel()
    this.maySave = true
    void this.#enqueue(() => this.#verifyNew())
    this.#isClosed = true
    return this.#last.then(() => this.#inputs.close())
  }

  #schedule(delayMs = PASS_MS): void {
    if (this.#isClosed) return
    let nextMs = PASS_MS
    const pass = async (): Promise<void> => {
      await this.#verifyNew()
      const [postponed] = this.#postponed.keys()
      if (postponed !== undefined) {
        if (await this.#verifyPostponed(postponed)) nextMs = POSTPONED_PAUSE_MS
        return
      }
      const [oldest] = this.#checks.values()
      if (oldest === undefined || this.#ageOf(oldest) < DUE_MS) return
      // An unreadable table must not keep the others from their turn.
      this.#remember(oldest)
      const table = this.#tables.find(({ number }) => number === oldest.number)
      if (table !== undefined) await this.#verifyOpen(table)
    }
    this.#timer = this.#clock.after(delayMs, () => void this.#enqueue(pass).then(() => this.#schedule(nextMs)))
  }

  /** Never rejects. If a file cannot be read, the tables wait for a later pass or start. */
  #enqueue(step: () => Promise<void>): Promise<void> {
    const run = async (): Promise<void> => {
      if (this.failure === undefined) await step().finally(() => this.#save())
    }
    if (!this.#isClosed) this.#last = this.#last.then(run).catch((error) => this.#warn(error))
    return this.#last
  }

  #warn(error: unknown): void {
    if (this.failure !== undefined || this.#clock.now() - this.#warnedAtMs < WARNING_INTERVAL_MS) return
    this.#warnedAtMs = this.#clock.now()
    this.#logger?.warn('verification-postponed', { error: String(error) })
  }

  async #verifyNew(): Promise<void> {
    await this.#readManifest()
    const [tables, logNumber] = [this.#tables, this.#logNumber]
    if (tables === this.#checkedTables) return
    await this.#verifyReplaced()
    await this.#inputs.keep(tables)
    for (const table of tables) {
      if (this.#checks.has(table.number)) continue
      await this.#verifyOpen(table)
      this.maySave = true
    }
    const live = new Set(tables.map(({ number }) => number))
    for (const number of this.#checks.keys()) if (!live.has(number)) this.#checks.delete(number)
    if (this.#checks.size === live.size) this.#checkedTables = tables
    const sized = tables.map((table) => ({ blockBytes: this.#checks.get(table.number)?.blockBytes ?? 0, ...table }))
    this.verified = { tables: sized, logNumber }
  }

  /** Returns false if a table could not be read. */
  async #verifySpans(spans: readonly Span[]): Promise<boolean> {
    await this.#readManifest()
    let isComplete = true
    const wanted = new Set(overlapping([...this.#postponed.keys()], spans))
    const live = new Set(this.#tables.map(({ number }) => number))
    for (const table of [...this.#postponed.keys()]) {
      // A compaction may have put a wrong key of a replaced table anywhere.
      const isNeeded = wanted.has(table) || !live.has(table.number)
      if (isNeeded && !(await this.#verifyPostponed(table))) isComplete = false
    }
    for (const table of overlapping(this.#tables, spans)) {
      const check = this.#checks.get(table.number)
      const isFresh = this.#ageOf(table) < FRESH_MS && check?.stamp === (await this.#stat(table)).stamp
      if (!isFresh && !(await this.#verifyOpen(table))) isComplete = false
    }
    // This comes last, because a compaction may have taken one of those tables meanwhile.
    await this.#verifyReplaced()
    return isComplete
  }

  /**
   * Verifies the tables that compactions have copied. The store can go on after a wrong value,
   * which fails its row's checksum in the copy too. A compaction does not read the Bloom filter.
   */
  async #verifyReplaced(): Promise<void> {
    const hasJustPassed = (table: TableFile): boolean => this.#ageOf(table) < FRESH_MS
    for await (const { table, read } of this.#inputs.takeReplaced(this.#tables, hasJustPassed)) {
      const file = await read()
      if (await verifyTable(table, file).catch(() => undefined)) continue
      const flips = findFlippedBits(file, { checksFilter: false })
      const name = nameOf(table.number)
      if (flips === undefined || flips.some(({ alters }) => alters === 'keys')) this.#fail(table, damaged(name, COPIED))
      this.#logger?.warn('damaged-table-compacted', { file: name })
    }
  }

  #fail({ number }: TableFile, error: CordilleraError): never {
    this.failure = error
    this.#remember({ number, stamp: DAMAGED, atMs: 0, first: '', parts: [] })
    this.maySave = true
    throw error
  }

  /** Returns false if the table could not be read. */
  async #verifyOpen(table: TableFile): Promise<boolean> {
    try {
      await this.#verify(table, readOpenTable).catch((error) => this.#repair(table, error))
      return true
    } catch (error) {
      if (!hasCode(error, 'STATE_DAMAGED')) {
        this.#warn(error)
        return false
      }
      this.#fail(table, error as CordilleraError)
    }
  }

  /** Returns false if the table could not be read. It then goes to the end of the queue. */
  async #verifyPostponed(table: TableFile): Promise<boolean> {
    const { source } = this.#postponed.get(table)!
    this.#postponed.delete(table)
    try {
      const [{ stamp }, atMs] = [await this.#stat(table), this.#clock.wallMs()]
      const sizes = await verifyTable(table, await readOpenTable(source, table))
      // The link of a replaced table is gone, and such a table needs no record.
      if (stamp !== '') this.#remember({ number: table.number, stamp, atMs, ...sizes })
      return true
    } catch (error) {
      if (hasCode(error, 'STATE_DAMAGED')) this.#fail(table, withRemedy(error as CordilleraError))
      this.#postponed.set(table, { source })
      this.#warn(error)
      return false
    }
  }

  /** Throws `error` again unless the table is intact afterwards. */
  async #repair(table: TableFile, error: unknown): Promise<void> {
    const { owner } = this
    if (owner === undefined || !hasCode(error, 'STATE_DAMAGED')) throw error
    const isRepaired = await tryRepairOpenTable(this.#directory, table, owner.hasPeers()).catch(() => false)
    if (!isRepaired) throw error
    await this.#verify(table, readTable)
    owner.onRepaired(nameOf(table.number))
  }

  async #verify(table: TableFile, read: typeof readTable): Promise<void> {
    const [{ stamp }, atMs] = [await this.#stat(table), this.#clock.wallMs()]
    const file = await read(this.#directory, table)
    if (file === undefined && this.#manifest !== undefined) {
      // LevelDB removes a table from the manifest before it deletes the file.
      await this.#readManifest()
      if (!this.#tables.includes(table)) return
    }
    this.#remember({ number: table.number, stamp, atMs, ...(await verifyTable(table, file)) })
  }

  #remember(check: Check): void {
    this.#unsaved.delete(this.#checks.get(check.number)!)
    this.#checks.delete(check.number)
    this.#checks.set(check.number, check)
    this.#unsaved.add(check)
  }

  /** A check from the future ages too, because one of the clocks was wrong. */
  #ageOf({ number }: TableFile | Check): number {
    return Math.abs(this.#clock.wallMs() - (this.#checks.get(number)?.atMs ?? 0))
  }

  async #stat({ number }: TableFile): Promise<{ stamp: string; changedMs: number; bytes: number }> {
    const file = await stat(join(this.#directory, nameOf(number)), { bigint: true }).catch(() => undefined)
    const stamp = file ? `${file.size} ${file.ino} ${file.ctimeNs}` : ''
    return { stamp, changedMs: Number(file?.ctimeMs), bytes: Number(file?.size) }
  }

  /** Reads only the new records, because the manifest grows with every compaction. */
  async #readManifest(): Promise<void> {
    const manifest = this.#manifest!
    const { ino, size } = await stat(manifest.path, { bigint: true })
    if (ino !== manifest.inode) throw new Error('the directory was replaced')
    if (Number(size) <= manifest.end) return
    const position = manifest.end - (manifest.end % LOG_BLOCK_BYTES)
    const file = await open(manifest.path)
    const { buffer } = await file
      .read({ buffer: Buffer.alloc(Number(size) - position), position })
      .finally(() => file.close())
    const { tables, logNumber, end } = tryReadManifest(buffer, manifest.end - position, this.#tables)!
    this.#tables = tables
    this.#logNumber = Math.max(this.#logNumber, logNumber)
    manifest.end = position + end
  }

  async #load(): Promise<void> {
    const lines = (await readFile(join(this.#directory, VERIFIED), 'utf8').catch(() => '')).split('\n')
    this.#savedLines = lines.length
    for (const line of lines) {
      const json = line.slice(line.indexOf(' ') + 1)
      if (line === withChecksum(json)) this.#remember(JSON.parse(json))
    }
    this.#unsaved.clear()
  }

  async #save(): Promise<void> {
    if (!this.maySave || this.#unsaved.size === 0) return
    const path = join(this.#directory, VERIFIED)
    const isRewrite = this.#savedLines > 2 * this.#checks.size + 64
    const checks = [...(isRewrite ? this.#checks.values() : this.#unsaved)]
    // The line break comes first, so that a torn line does not spoil the next one.
    const text = Buffer.from(checks.map((check) => `\n${withChecksum(JSON.stringify(check))}`).join(''))
    try {
      await (isRewrite ? replaceFile(path, text) : appendFile(path, text, { flush: this.failure !== undefined }))
      this.#savedLines = checks.length + (isRewrite ? 0 : this.#savedLines)
      this.#unsaved.clear()
    } catch {
      // The next start must not trust the older checks. Deleting works on a full disk too.
      if (this.failure !== undefined || this.#isSuspect) await rm(path, { force: true })
    }
    this.maySave = false
  }
}

/** Other errors only postpone the check. A backup program may have locked the file, for example. */
function readOpenTable(directory: string, { number }: TableFile): Promise<Buffer | undefined> {
  return readFile(join(directory, nameOf(number))).catch((error) => {
    if (error.code !== 'ENOENT' && error.code !== 'EIO') throw error
    return undefined
  })
}

/** A reader cannot record damage, so its next start would postpone the table again. */
function withRemedy({ message, details }: CordilleraError): CordilleraError {
  const detail = `${message}. Copy the directory again, or open it with "verifyTables" to read what is left`
  return new CordilleraError('STATE_DAMAGED', { detail, ...(details && { details }) })
}

function overlapping(tables: readonly TableFile[], spans: readonly Span[]): TableFile[] {
  const bounds = spans.map(({ start, end }) => ({
    start: Buffer.from(start),
    end: end === null ? null : Buffer.from(end),
  }))
  return tables.filter(({ firstKey, lastKey }) =>
    bounds.some(({ start, end }) => lastKey.compare(start) >= 0 && (end === null || firstKey.compare(end) < 0)),
  )
}

function withChecksum(json: string): string {
  return `${crc32c(Buffer.from(json))} ${json}`
}
