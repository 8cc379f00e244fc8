import { Buffer } from 'node:buffer'
import { open, readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { LOG_BLOCK_BYTES, type TableFile, tryReadManifest } from './leveldb-files.js'

/** Follows the manifest of an open database, in which LevelDB lists its live tables. */
export class ManifestTailer {
  /** The live tables at the last refresh. The array stays the same until the manifest grows. */
  tables: readonly TableFile[] = []
  /** The rows of all earlier logs are in {@link tables}. */
  logNumber = 0
  readonly #directory: string
  #file: { readonly path: string; readonly inode: bigint } | undefined
  #readBytes = 0

  constructor(directory: string) {
    this.#directory = directory
  }

  /** Call once LevelDB is open. It keeps one manifest until it closes. */
  async locate(): Promise<void> {
    const path = join(this.#directory, (await readFile(join(this.#directory, 'CURRENT'), 'utf8')).trim())
    this.#file = { path, inode: (await stat(path, { bigint: true })).ino }
  }

  /** Reads only the new records, because the manifest grows with every compaction. */
  async refresh(): Promise<void> {
    const { path, inode } = this.#file!
    const { ino, size } = await stat(path, { bigint: true })
    if (ino !== inode) throw new Error('the directory was replaced')
    if (Number(size) <= this.#readBytes) return
    const position = this.#readBytes - (this.#readBytes % LOG_BLOCK_BYTES)
    const file = await open(path)
    const { buffer } = await file
      .read({ buffer: Buffer.alloc(Number(size) - position), position })
      .finally(() => file.close())
    const { tables, logNumber, end } = tryReadManifest(buffer, this.#readBytes - position, this.tables)!
    this.tables = tables
    this.logNumber = Math.max(this.logNumber, logNumber)
    this.#readBytes = position + end
  }
}
