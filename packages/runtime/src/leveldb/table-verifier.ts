import { Buffer } from 'node:buffer'
import { join } from 'node:path'
import { type Clock, CordilleraError, hasCode, type Logger, type Timer } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import type { BoundedSpan, EngineOwner } from '@cordillera/storage'
import type { VerifiedTables } from './iterator-memory-estimator.js'
import { findFlippedBits, type TableFile } from './leveldb-files.js'
import { ManifestTailer } from './manifest-tailer.js'
import { PinnedCompactionInputs } from './pinned-compaction-inputs.js'
import { tryRepairOpenTable } from './repair-tables.js'
import { salvageFile } from './salvage-file.js'
import { estimateSize } from './table-sizes.js'
import { TableVerificationLog } from './table-verification-log.js'
import { verifyAtStart } from './verify-at-start.js'
import { badSectorIn, damageWasCopied, nameOf, readTable, verifyTable } from './verify-tables.js'

/**
 * The pause between two passes. Under load, LevelDB replaces many new tables within this time, so
 * they never have to be verified.
 */
const PASS_MS = 5_000
/** The pause between the checks of two postponed tables. It lets a process that is done exit. */
const POSTPONED_PAUSE_MS = 100
/**
 * How long a table that has just passed need not be read again, so that the pages of a backup can
 * share one check.
 */
const FRESH_MS = 10_000
/** The least time between two warnings, because the same error can return in every pass. */
const WARNING_INTERVAL_MS = 600_000

export interface VerifierOptions {
  readonly logger?: Logger
  /** Aborts when a stop with a deadline begins. New and due tables then wait for the next start. */
  readonly stopSignal?: AbortSignal
}

/**
 * Decides when to verify each table of an open database. See decision 0010.
 *
 * To verify a table is to read its file and compare the checksums of all its blocks. There are five
 * reasons to do so:
 *
 * - The table is *new*: LevelDB has written it, and it has no check yet.
 * - It is *replaced*: a compaction has copied its rows, and would have copied any damage too.
 * - It is *due*: its last check is a day old, or a read has met damage since then.
 * - It is *postponed*: a read-only database has skipped it in order to start sooner.
 * - A caller asks for the tables of certain keys, through {@link verify} or {@link suspect}.
 *
 * A regular *pass* verifies all new and replaced tables, and then one that is postponed or due. All
 * work goes through one queue, so only one table is read at a time.
 */
export class TableVerifier {
  /** The error about the first damage that could not be repaired. No table is verified after it. */
  failure: CordilleraError | undefined
  /** The store that uses this database. Until it is set, damaged tables are not repaired. */
  owner: EngineOwner | undefined
  /** The live tables with the sizes of their blocks, as of the last pass that found a change. */
  verified: VerifiedTables = { tables: [], logNumber: 0 }
  readonly #directory: string
  readonly #clock: Clock
  readonly #logger: Logger | undefined
  readonly #stopSignal: AbortSignal | undefined
  readonly #checks: TableVerificationLog
  readonly #manifest: ManifestTailer
  readonly #inputs: PinnedCompactionInputs
  /**
   * The postponed tables, each with the directory to read it from (see {@link beforeOpen}). A table
   * stays here even if a compaction replaces it.
   */
  readonly #postponed = new Map<TableFile, { readonly source: string }>()
  /**
   * The manifest's list of tables when all of them last had a check. It lets an idle pass end
   * early.
   */
  #caughtUpWith: readonly TableFile[] | undefined
  #queue: Promise<void> = Promise.resolve()
  #timer: Timer | undefined
  #warnedAtMs = Number.NEGATIVE_INFINITY
  /** True while {@link suspect} verifies the tables of a failed read. */
  #isInvestigating = false
  #isClosed = false

  constructor(directory: string, clock: Clock, { logger, stopSignal }: VerifierOptions = {}) {
    this.#directory = directory
    this.#clock = clock
    this.#logger = logger
    this.#stopSignal = stopSignal
    this.#checks = new TableVerificationLog(directory, clock)
    this.#manifest = new ManifestTailer(directory)
    this.#inputs = new PinnedCompactionInputs(directory)
  }

  /**
   * Call before LevelDB opens. See {@link verifyAtStart}.
   *
   * `source` is a directory that keeps the same tables, whatever LevelDB does to this one. With it,
   * a table that has passed before and still has its size is verified later, and from there.
   */
  async beforeOpen(verifiesAll: boolean, source?: string, searchBytes = 0): Promise<void> {
    await this.#checks.load()
    const mayPostpone = source !== undefined
    const postponed = await verifyAtStart(this.#directory, this.#checks, { verifiesAll, mayPostpone, searchBytes })
    if (mayPostpone) for (const table of postponed) this.#postponed.set(table, { source })
  }

  /** Call once LevelDB is open. */
  start(): Promise<void> {
    this.#schedulePass(PASS_MS)
    return this.#enqueue(async () => {
      await this.#manifest.locate()
      this.#checks.allowSave()
      await this.#catchUp()
    })
  }

  /** Scales the span's size on disk by the ratios of its tables. Reads only unverified tables. */
  async uncompressedBytes(span: BoundedSpan, diskBytes: number): Promise<number> {
    const estimate = estimateSize(this.#checks.values(), span, diskBytes)
    if (estimate.isReliable) return estimate.bytes
    await this.#enqueue(() => this.#catchUp())
    return estimateSize(this.#checks.values(), span, diskBytes).bytes
  }

  /**
   * Call for each write. An idle database leaves its files alone, so repeated checks are saved only
   * after a write, or on closing.
   */
  onWrite(): void {
    this.#checks.allowSave()
  }

  /** Call after a manual compaction, so that its space is free when it ends. Never rejects. */
  onCompacted(): Promise<void> {
    return this.#enqueue(() => this.#manifest.refresh().then(() => this.#releaseReplaced()))
  }

  /** See `StateEngine.verify`. A close cancels it after the current table. */
  async verify(spans: readonly Span[]): Promise<void> {
    let isComplete = false
    await this.#enqueue(async () => {
      isComplete = await this.#checkSpans(spans, () => this.#isClosed)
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
    const investigate = async (): Promise<void> => {
      this.#checks.markAllSuspect()
      await this.#checkSpans(spans)
    }
    void this.#enqueue(investigate).then(() => {
      this.#isInvestigating = false
    })
  }

  /**
   * Always verifies the replaced tables, because the next start will not find them. Unless the
   * `stopSignal` has aborted, it verifies the new ones too, so that a reader can postpone them.
   */
  close(): Promise<void> {
    this.#timer?.cancel()
    this.#checks.allowSave()
    void this.#enqueue(() => this.#catchUp())
    this.#isClosed = true
    return this.#queue.then(() => this.#inputs.close())
  }

  /**
   * Runs the step after all earlier ones, and never rejects. If a file cannot be read, its table
   * waits for a later pass or start.
   */
  #enqueue(step: () => Promise<void>): Promise<void> {
    const run = async (): Promise<void> => {
      if (this.failure === undefined) await step().finally(() => this.#checks.saveIfAllowed())
    }
    if (!this.#isClosed) this.#queue = this.#queue.then(run).catch((error) => this.#warn(error))
    return this.#queue
  }

  #schedulePass(delayMs: number): void {
    if (this.#isClosed) return
    let pauseMs = PASS_MS
    const pass = async (): Promise<void> => {
      await this.#catchUp()
      const [postponed] = this.#postponed.keys()
      if (postponed === undefined) await this.#repeatDueCheck()
      else if (await this.#checkPostponedTable(postponed)) pauseMs = POSTPONED_PAUSE_MS
    }
    this.#timer = this.#clock.after(delayMs, () => void this.#enqueue(pass).then(() => this.#schedulePass(pauseMs)))
  }

  /** Verifies the tables that LevelDB has replaced or written since the last call. */
  async #catchUp(): Promise<void> {
    await this.#manifest.refresh()
    const { tables, logNumber } = this.#manifest
    if (tables === this.#caughtUpWith) return
    await this.#releaseReplaced()
    await this.#inputs.keep(tables)
    const isNew = (table: TableFile): boolean => this.#checks.get(table) === undefined
    for (const table of tables.filter(isNew)) {
      if (this.#stopSignal?.aborted) return
      await this.#checkLiveTable(table)
      this.#checks.allowSave()
    }
    this.#checks.keepOnly(tables)
    if (!tables.some(isNew)) this.#caughtUpWith = tables
    const sized = tables.map((table) => ({ blockBytes: this.#checks.get(table)?.blockBytes ?? 0, ...table }))
    this.verified = { tables: sized, logNumber }
  }

  async #repeatDueCheck(): Promise<void> {
    if (this.#stopSignal?.aborted) return
    const due = this.#checks.takeDue()
    if (due === undefined) return
    const table = this.#manifest.tables.find(({ number }) => number === due)
    if (table !== undefined) await this.#checkLiveTable(table)
  }

  /**
   * Verifies the tables that hold keys of these spans. Returns false if one could not be read, or
   * if the work was cancelled.
   */
  async #checkSpans(spans: readonly Span[], isCancelled = () => false): Promise<boolean> {
    await this.#manifest.refresh()
    let isComplete = true
    const wanted = new Set(overlapping([...this.#postponed.keys()], spans))
    const live = new Set(this.#manifest.tables.map(({ number }) => number))
    for (const table of [...this.#postponed.keys()]) {
      if (isCancelled()) return false
      // A compaction may have put a wrong key of a replaced table anywhere.
      const isNeeded = wanted.has(table) || !live.has(table.number)
      if (isNeeded && !(await this.#checkPostponedTable(table))) isComplete = false
    }
    for (const table of overlapping(this.#manifest.tables, spans)) {
      if (isCancelled()) return false
      const isFresh = this.#hasJustPassed(table) && this.#checks.isUnchanged(table, await this.#checks.stat(table))
      if (!isFresh && !(await this.#checkLiveTable(table))) isComplete = false
    }
    // This comes last, because a compaction may have taken one of those tables meanwhile.
    await this.#releaseReplaced()
    return isComplete
  }

  /**
   * Verifies the tables that compactions have copied, and closes them. Only damage that may have
   * changed a key is fatal. A wrong value fails its row's checksum in the copy too, and a damaged
   * Bloom filter does no harm, because a compaction does not read it.
   */
  async #releaseReplaced(): Promise<void> {
    const replaced = this.#inputs.takeReplaced(this.#manifest.tables, (table) => this.#hasJustPassed(table))
    for await (const { table, read } of replaced) {
      const file = await read()
      if (await verifyTable(table, file).catch(() => undefined)) continue
      const flips = findFlippedBits(file, { checksFilter: false })
      const mayHaveWrongKeys = flips === undefined || flips.some(({ alters }) => alters === 'keys')
      if (mayHaveWrongKeys) this.#fail(table, damageWasCopied(table.number))
      this.#logger?.warn('damaged-table-compacted', { file: nameOf(table.number) })
    }
  }

  /**
   * Verifies a table in the manifest, and repairs it if possible. Returns false if it could not be
   * read.
   */
  async #checkLiveTable(table: TableFile): Promise<boolean> {
    try {
      await this.#readAndMarkPassed(table, readOpenTable).catch((error) => this.#repair(table, error))
      return true
    } catch (error) {
      if (hasCode(error, 'STATE_DAMAGED')) this.#fail(table, error as CordilleraError)
      this.#warn(error)
      return false
    }
  }

  /**
   * Verifies a postponed table. Returns false if it could not be read, and puts it behind the
   * others.
   */
  async #checkPostponedTable(table: TableFile): Promise<boolean> {
    const { source } = this.#postponed.get(table)!
    this.#postponed.delete(table)
    try {
      const stat = await this.#checks.stat(table)
      const sizes = await verifyTable(table, await readOpenTable(source, table))
      // The link of a replaced table is gone, and such a table needs no record.
      if (stat.file !== undefined) this.#checks.markPassed(table, stat, sizes)
      return true
    } catch (error) {
      if (hasCode(error, 'STATE_DAMAGED')) this.#fail(table, withRemedy(error as CordilleraError))
      this.#postponed.set(table, { source })
      this.#warn(error)
      return false
    }
  }

  /** Throws `STATE_DAMAGED` if the table does not pass. */
  async #readAndMarkPassed(table: TableFile, read: typeof readTable): Promise<void> {
    const stat = await this.#checks.stat(table)
    const file = await read(this.#directory, table)
    if (file === undefined) {
      // LevelDB removes a table from the manifest before it deletes the file.
      await this.#manifest.refresh()
      if (!this.#manifest.tables.includes(table)) return
    }
    this.#checks.markPassed(table, stat, await verifyTable(table, file))
  }

  /** Throws `error` again unless the table is intact afterwards. */
  async #repair(table: TableFile, error: unknown): Promise<void> {
    const { owner } = this
    if (owner === undefined || !hasCode(error, 'STATE_DAMAGED')) throw error
    const isRepaired = await tryRepairOpenTable(this.#directory, table, owner.hasPeers()).catch(() => false)
    if (!isRepaired) throw error
    await this.#readAndMarkPassed(table, readTable)
    owner.onRepaired(nameOf(table.number))
  }

  #hasJustPassed(table: TableFile): boolean {
    return this.#checks.ageMs(table) < FRESH_MS
  }

  #fail(table: TableFile, error: CordilleraError): never {
    this.failure = error
    this.#checks.markDamaged(table)
    throw error
  }

  #warn(error: unknown): void {
    if (this.failure !== undefined || this.#clock.now() - this.#warnedAtMs < WARNING_INTERVAL_MS) return
    this.#warnedAtMs = this.#clock.now()
    this.#logger?.warn('verification-postponed', { error: String(error) })
  }
}

/**
 * Throws `STATE_DAMAGED` for a bad sector. Returns undefined if the file is missing or the disk
 * cannot open it, which counts as damage too. Other errors are thrown and only delay the check,
 * because a backup program may have locked the file, for example.
 */
async function readOpenTable(directory: string, { number }: TableFile): Promise<Buffer | undefined> {
  const file = await salvageFile(join(directory, nameOf(number))).catch((error) => {
    if (error.code !== 'ENOENT' && error.code !== 'EIO') throw error
    return undefined
  })
  if (file?.hasBadSector) throw badSectorIn(nameOf(number))
  return file?.bytes
}

/**
 * Adds advice to the error of a read-only database. It cannot record the damage, so its next start
 * would postpone the table again.
 */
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
