import { rmSync, writeFileSync } from 'node:fs'
import { readFile, rm, stat } from 'node:fs/promises'
import { resolve } from 'node:path'
import type { Clock } from '@cordillera/base'

/** This file exists while the database is open. It holds the number of crashes before that run. */
export const CRASH_MARKER = 'OPEN'
/** How many bytes of tables a start reads after a crash, so that it stays quick. */
export const BYTES_AFTER_CRASH = 256 << 20
/**
 * Crashes form a series if their runs begin within this time of each other. It is twice the longest
 * pause that Kubernetes makes before a restart.
 */
const SERIES_MS = 10 * 60_000

/** The marks of the open databases. A process that exits without closing them has not crashed. */
const placed = new Set<string>()

/**
 * Tells a start whether the last process died with the database open; see decision 0010.
 *
 * LevelDB maps its tables into memory, so a bad sector kills the process with SIGBUS. That leaves
 * no more trace than SIGKILL does, so every such end counts as a crash. No method fails, because
 * the database must also open on a full disk.
 */
export class CrashMarker {
  /** The length of the current series of crashes, or 0 if the last process ended in order. */
  readonly crashes: number
  readonly #path: string

  static async read(directory: string, clock: Clock): Promise<CrashMarker> {
    const path = resolve(directory, CRASH_MARKER)
    const found = await stat(path).catch(() => undefined)
    if (found === undefined) return new CrashMarker(path, 0)
    const isSeries = Math.abs(clock.wallMs() - found.mtimeMs) < SERIES_MS
    const earlier = isSeries ? Number(await readFile(path, 'utf8').catch(() => '')) : 0
    return new CrashMarker(path, 1 + (Number.isSafeInteger(earlier) && earlier > 0 ? earlier : 0))
  }

  private constructor(path: string, crashes: number) {
    this.#path = path
    this.crashes = crashes
  }

  /**
   * How many bytes of tables the start should read in search of a bad sector. The second crash of a
   * series makes it read all of them. If that finds nothing, the crashes probably have another
   * cause, so only the fourth, the eighth and so on repeat it.
   */
  get searchBytes(): number {
    if (this.crashes === 0) return 0
    return this.crashes > 1 && Number.isInteger(Math.log2(this.crashes)) ? Number.POSITIVE_INFINITY : BYTES_AFTER_CRASH
  }

  /**
   * Call as soon as LevelDB is open, and so holds the directory's lock. It blocks, because a
   * compaction may already be on its way to a bad sector.
   */
  create(): void {
    if (placed.size === 0) process.on('exit', removeMarks)
    placed.add(this.#path)
    try {
      writeFileSync(this.#path, `${this.crashes}`)
    } catch {
      // A crash of this run will go unnoticed.
    }
  }

  /** Call before LevelDB closes. */
  async remove(): Promise<void> {
    if (!placed.delete(this.#path)) return
    if (placed.size === 0) process.off('exit', removeMarks)
    await rm(this.#path).catch(() => {})
  }
}

function removeMarks(): void {
  for (const path of placed) {
    try {
      rmSync(path)
    } catch {
      // The next start only reads more than it needs to.
    }
  }
}
