import type { Buffer } from 'node:buffer'
import { type FileHandle, open, statfs } from 'node:fs/promises'
import { join } from 'node:path'
import { descriptorLimits } from '../platform/descriptor-limits.js'
import { hasSpareDescriptors } from '../platform/spare-descriptors.js'
import type { TableFile } from './leveldb-files.js'
import { nameOf } from './verify-tables.js'

/**
 * The free disk space that is needed to keep tables open. A kept table frees its space a few
 * seconds late, which a nearly full disk cannot afford.
 */
const FREE_BYTES_MIN = 2 * 2 ** 30

interface KeptTable {
  readonly table: TableFile
  readonly file: FileHandle
  readonly modifiedMs: number
}

/** How many more tables may be kept open. All databases of a thread share this limit. */
let descriptorsLeft: number | undefined

/**
 * Keeps tables open, so that they can still be verified after a compaction has deleted them.
 *
 * LevelDB compacts whenever it likes, even after mere reads, and verifies nothing that it copies.
 * The new tables have valid checksums, so only the old ones can show that a row was damaged.
 */
export class PinnedCompactionInputs {
  readonly #directory: string
  readonly #kept = new Map<number, KeptTable>()

  constructor(directory: string) {
    this.#directory = directory
  }

  /** Opens as many of the tables as the disk and the descriptors allow. */
  async keep(tables: readonly TableFile[]): Promise<void> {
    const { bavail, bsize } = await statfs(this.#directory).catch(() => ({ bavail: 0, bsize: 0 }))
    if (bavail * bsize < FREE_BYTES_MIN) return this.close()
    descriptorsLeft ??= descriptorLimits().keptTablesMax
    if (!hasSpareDescriptors()) return
    for (const table of tables) {
      if (descriptorsLeft <= 0) return
      if (this.#kept.has(table.number)) continue
      const file = await open(join(this.#directory, nameOf(table.number))).catch(() => undefined)
      if (file === undefined) continue
      descriptorsLeft--
      this.#kept.set(table.number, { table, file, modifiedMs: await tryModifiedMs(file) })
    }
  }

  /**
   * Yields each kept table that is not among `live`, and then closes it. One that `hasJustPassed`
   * is only closed, unless its file has changed.
   */
  async *takeReplaced(
    live: readonly TableFile[],
    hasJustPassed: (table: TableFile) => boolean,
  ): AsyncGenerator<{ readonly table: TableFile; read(): Promise<Buffer> }> {
    const numbers = new Set(live.map(({ number }) => number))
    for (const kept of this.#kept.values()) {
      const { table, file, modifiedMs } = kept
      if (numbers.has(table.number)) continue
      try {
        if (!hasJustPassed(table) || (await tryModifiedMs(file)) !== modifiedMs)
          yield { table, read: () => file.readFile() }
      } finally {
        await this.#release(kept)
      }
    }
  }

  async close(): Promise<void> {
    for (const kept of this.#kept.values()) await this.#release(kept)
  }

  async #release({ table, file }: KeptTable): Promise<void> {
    this.#kept.delete(table.number)
    await file.close().catch(() => {})
    descriptorsLeft!++
  }
}

/** Unlike the change time, this stays the same when the file is deleted. NaN if it is unknown. */
function tryModifiedMs(file: FileHandle): Promise<number> {
  return file.stat().then(
    ({ mtimeMs }) => mtimeMs,
    () => Number.NaN,
  )
}
