import { type FileHandle, open, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import type { Clock, Timer } from '@cordillera/base'
import { descriptorLimits } from '../platform/descriptor-limits.js'
import { measureVolume } from '../platform/volume.js'

/** Enough for the logs and for levels 0 and 1, whose compactions delete the most at once. */
export const HELD_FILES_MAX = 48
/** A file that comes and goes between two scans is not held. Each scan lists the directory. */
const SCAN_MS = 200
/** Compactions follow each other within seconds. */
const QUIET_MS = 20_000
/** Held files free their space late, which a nearly full disk cannot afford. */
const FREE_BYTES_MIN = 8 * 2 ** 30
/** LevelDB fails for good if it cannot open a file, so held files must leave plenty. */
const FREE_DESCRIPTORS_MIN = 1_024

export interface DeferredFileReclaimerOptions {
  readonly directory: string
  readonly clock: Clock
  /** Runs a call that may keep a thread of the pool busy. */
  readonly inPool: (call: () => Promise<void>) => Promise<void>
  readonly canAfford?: (directory: string) => Promise<boolean>
}

/**
 * Keeps LevelDB's newest files open while it compacts, so that it can delete them quickly.
 *
 * LevelDB deletes files under the mutex that every read needs, and freeing their blocks takes
 * 100 ms or more per compaction. Deleting an open file only removes its name. The blocks are freed
 * when this class closes the file, outside the mutex. If anything fails here, only speed suffers.
 */
export class DeferredFileReclaimer {
  readonly #options: DeferredFileReclaimerOptions
  readonly #held = new Map<string, FileHandle>()
  #changedAtMs = 0
  #timer: Timer | undefined
  #scanning: Promise<void> | undefined
  #isClosed = false

  constructor(options: DeferredFileReclaimerOptions) {
    this.#options = options
  }

  /** Holds files until LevelDB has stopped creating new ones. */
  expectCompactions(): void {
    this.#changedAtMs = this.#options.clock.now()
    if (this.#timer === undefined) this.#schedule()
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.#timer?.cancel()
    await this.#scanning
    await this.#holdOnly([])
  }

  #schedule(): void {
    if (this.#isClosed) return
    this.#timer = this.#options.clock.after(SCAN_MS, () => {
      this.#scanning = this.#scan()
    })
  }

  /** Ignores failures, because a file that is not held only makes its deletion slower. */
  async #scan(): Promise<void> {
    const isQuiet = (): boolean => this.#options.clock.now() - this.#changedAtMs > QUIET_MS
    await this.#holdOnly(isQuiet() ? [] : await this.#newestFiles().catch(() => []))
    if (isQuiet() && this.#held.size === 0) this.#timer = undefined
    else this.#schedule()
  }

  async #newestFiles(): Promise<string[]> {
    const { directory, canAfford = hasSpaceAndDescriptors } = this.#options
    if (!(await canAfford(directory))) return []
    return (await readdir(directory))
      .filter((name) => /^\d+\.(?:ldb|log)$/.test(name))
      .sort((a, b) => Number.parseInt(b, 10) - Number.parseInt(a, 10))
      .slice(0, HELD_FILES_MAX)
  }

  async #holdOnly(names: readonly string[]): Promise<void> {
    const { directory, clock, inPool } = this.#options
    for (const [name, file] of this.#held) {
      if (names.includes(name)) continue
      this.#held.delete(name)
      await inPool(() => file.close().catch(() => {}))
    }
    for (const name of names) {
      if (this.#held.has(name)) continue
      const file = await open(join(directory, name)).catch(() => undefined)
      if (file === undefined) continue
      this.#held.set(name, file)
      this.#changedAtMs = clock.now()
    }
  }
}

/** Rejects on Windows, which cannot list the open files. */
export async function hasSpaceAndDescriptors(
  directory: string,
  { openFilesMax } = descriptorLimits(),
): Promise<boolean> {
  const { freeBytes } = await measureVolume(directory)
  return freeBytes >= FREE_BYTES_MIN && openFilesMax - (await readdir('/dev/fd')).length >= FREE_DESCRIPTORS_MIN
}
