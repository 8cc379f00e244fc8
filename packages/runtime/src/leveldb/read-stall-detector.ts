import { statSync } from 'node:fs'
import type { Clock } from '@cordillera/base'

/** A read from memory takes a few microseconds. */
const DISK_STALL_MS = 0.1
/** Far above a read from memory, and far below the time that a compaction holds the mutex. */
const MUTEX_STALL_MS = 5
/** File times come from a coarse clock. */
const FILE_TIME_ERROR_MS = 10
/** Each check makes system calls, so a stall is assumed to last this long before the next one. */
const CALM_MS = 1_000

/** Evidence from the operating system about the cause of a stall. */
export interface StallEvidence {
  /** Rises whenever the process reads from a disk, as opposed to the page cache. */
  diskReads(): number
  /** The wall time at which LevelDB last created or deleted a file. */
  filesChangedAtMs(): number
}

/**
 * Decides whether reads of LevelDB are likely to wait. A long read alone proves nothing, because
 * the thread may have lost its processor. See `storage/decisions/0002-point-reads.md`.
 */
export class ReadStallDetector {
  /** Reads have waited for the disk. */
  isCold = false
  /** Reads have waited for the mutex, which LevelDB holds while it deletes files. */
  isContended = false
  readonly #clock: Clock
  readonly #evidence: StallEvidence
  #diskReads = 0
  #countedAtMs = Number.NEGATIVE_INFINITY

  constructor(clock: Clock, evidence: StallEvidence) {
    this.#clock = clock
    this.#evidence = evidence
  }

  /** Call after a read on any thread. */
  onRead(elapsedMs: number): void {
    if (elapsedMs < DISK_STALL_MS || this.isCold) return
    // An old count would blame this read for whatever the process has read since.
    if (this.#clock.now() - elapsedMs - this.#countedAtMs > CALM_MS) this.#countDiskReads()
    else this.#checkDisk()
  }

  /** Call after any call of LevelDB on the event loop. */
  onBlocked(elapsedMs: number): void {
    if (elapsedMs >= MUTEX_STALL_MS && !this.isContended) this.#checkFiles(elapsedMs)
  }

  #countDiskReads(): void {
    this.#diskReads = this.#evidence.diskReads()
    this.#countedAtMs = this.#clock.now()
  }

  #checkDisk(): void {
    const before = this.#diskReads
    this.#countDiskReads()
    this.isCold = this.#diskReads > before
    if (this.isCold) this.#clock.after(CALM_MS, () => this.#checkDisk())
  }

  #checkFiles(withinMs: number): void {
    const ageMs = this.#clock.wallMs() - this.#evidence.filesChangedAtMs()
    this.isContended = Math.abs(ageMs) <= withinMs + FILE_TIME_ERROR_MS
    if (this.isContended) this.#clock.after(CALM_MS, () => this.#checkFiles(CALM_MS))
  }
}

export function systemEvidence(directory: string): StallEvidence {
  return {
    diskReads() {
      const { fsRead, majorPageFault } = process.resourceUsage()
      // Windows also counts cached reads and soft faults, which would keep every engine slow.
      return process.platform === 'win32' ? 0 : fsRead + majorPageFault
    },
    filesChangedAtMs() {
      try {
        return statSync(directory).mtimeMs
      } catch {
        return 0
      }
    },
  }
}
