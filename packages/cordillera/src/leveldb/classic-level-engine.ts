import { Buffer } from 'node:buffer'
import { mkdir, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { CordilleraError, type Key } from '@cordillera/base'
import type { EngineBatch, EngineIterator, EngineSnapshot, LostKeys, StateEngine } from '@cordillera/storage'
import { ClassicLevel, type Iterator, type OpenOptions } from 'classic-level'
import { awaitSpareDescriptors, hasSpareDescriptors } from '../platform/spare-descriptors.js'
import { assertNothingLost, clearDamagedBlocks, LOST, mendTables, readLostKeys } from './repair-tables.js'
import { verifyTables } from './verify-tables.js'

/**
 * The state database on a real disk: LevelDB, by way of `classic-level`.
 *
 * Keys are handed over as JavaScript strings and lie on disk as their UTF-8 encoding, which keeps the order of chars;
 * as chars are bytes here, none takes more than two. Every batch is written with `sync: true`. LevelDB's own lock
 * makes sure that one process at a time has the directory open. What LevelDB returns is not verified here: it can lose
 * and alter data silently, so its users keep checksums of what must be trusted.
 */
export class ClassicLevelEngine implements StateEngine {
  readonly lostKeys: readonly LostKeys[]
  readonly #db: Database
  /** Bytes written by batches since the database was opened. */
  #writtenBytes = 0
  /** Reused by {@link get}. */
  #keyBytes = Buffer.allocUnsafeSlow(512)

  /**
   * Opens the database in `directory`. Throws `DIRECTORY_IN_USE` if it is open already, here or in
   * another process. Throws `STATE_DAMAGED` if it is damaged, or missing although `mayCreate` is
   * false, and `DIRECTORY_INVALID` for any other reason.
   *
   * Corrects single flipped bits in tables. With `toleratesLoss`, it also opens a database that has
   * lost keys of users; see `mend-tables.ts`.
   */
  static async open(
    directory: string,
    { mayCreate, toleratesLoss = false }: EngineOptions = { mayCreate: true },
  ): Promise<ClassicLevelEngine> {
    await assertUnlocked(directory)
    if (!toleratesLoss) await assertNothingLost(directory)
    await verifyTables(directory).catch(async (damage) => {
      // Another process may have opened the database meanwhile and compacted a table away.
      await assertUnlocked(directory)
      await mendTables(directory, damage, toleratesLoss).finally(() => assertUnlocked(directory))
      await verifyTables(directory)
    })
    const lostKeys = await readLostKeys(directory)
    return new ClassicLevelEngine(await openDatabase(directory, { createIfMissing: mayCreate }), lostKeys)
  }

  /**
   * Opens what is left of a damaged database, or an empty one if nothing is left. LevelDB rebuilds
   * it from the tables and logs that it can read. `beforeRepair` runs before anything changes.
   */
  static async repair(directory: string, beforeRepair: () => Promise<void>): Promise<ClassicLevelEngine> {
    await mkdir(directory, { recursive: true })
    await assertUnlocked(directory)
    await beforeRepair()
    const hasFiles = (await readdir(directory)).some((name) => /\.(?:ldb|log)$|^MANIFEST/.test(name))
    if (hasFiles) {
      await clearDamagedBlocks(directory)
      await ClassicLevel.repair(directory)
    }
    await rm(join(directory, LOST), { force: true })
    return new ClassicLevelEngine(await openDatabase(directory, { createIfMissing: true }), [])
  }

  private constructor(db: Database, lostKeys: readonly LostKeys[]) {
    this.#db = db
    this.lostKeys = lostKeys
  }

  /**
   * The key is encoded here: `getSync` of classic-level 3.0.0, given a string, cuts a key that ends a byte short of its
   * internal buffer in the middle of a char, and answers with the value of another key.
   */
  get(key: Key): Uint8Array | undefined {
    const lengthMax = 2 * key.length
    if (lengthMax > this.#keyBytes.length) this.#keyBytes = Buffer.allocUnsafeSlow(2 * lengthMax)
    const length = this.#keyBytes.write(key, 0, 'utf8')
    return this.#db.getSync(this.#keyBytes.subarray(0, length), BYTES)
  }

  snapshot(): EngineSnapshot {
    const db = this.#db
    const snapshot = db.snapshot()
    return {
      iterate: ({ start, end, reverse }) => {
        const span = end === null ? { gte: start } : { gte: start, lt: end }
        return new ClassicLevelIterator(
          db.iterator<Key, Buffer>({ reverse, snapshot, highWaterMarkBytes: CHUNK_BYTES, ...span }),
        )
      },
      close: () => snapshot.close(),
    }
  }

  batch(): EngineBatch {
    const batch = this.#db.batch()
    return {
      put: (key, value) => {
        this.#writtenBytes += value.length
        batch.put(key, value as Buffer)
      },
      delete: (key) => void batch.del(key),
      write: async () => {
        if (!hasSpareDescriptors()) await awaitSpareDescriptors()
        await batch.write(DURABLY)
      },
    }
  }

  approximateBytes({ start, end }: { readonly start: Key; readonly end: Key }): Promise<number> {
    return this.#db.approximateSize(start, end)
  }

  async compact({ start, end }: { readonly start: Key; readonly end: Key }): Promise<void> {
    await awaitSpareDescriptors()
    return this.#db.compactRange(start, end)
  }

  compactionBytes(): number {
    const levels = levelBytes(this.#db.getProperty('leveldb.stats'))
    const total = levels.reduce((sum, bytes) => sum + bytes)
    // Tables of level 0 overlap, so all of them are merged at once. On other levels, one table is
    // merged with the overlapping ones of the next level.
    const merged = Math.max(levels[0]! + levels[1]!, MERGED_BYTES_MAX)
    return Math.min(total, merged) + Math.min(this.#writtenBytes, MEMTABLE_BYTES_MAX)
  }

  async close(): Promise<void> {
    await this.#db.close()
  }
}

type Database = ClassicLevel<Key, Buffer>

interface EngineOptions {
  readonly mayCreate: boolean
  readonly toleratesLoss?: boolean
}

const MIB = 1 << 20

/** Measured; see `packages/storage/decisions/state/0004-classic-level-options.md`. */
const OPTIONS = {
  keyEncoding: 'utf8',
  valueEncoding: 'buffer',
  /** A batch lies in one buffer however large it is. */
  writeBufferSize: 32 * MIB,
  cacheSize: 64 * MIB,
  maxFileSize: 8 * MIB,
  compression: false,
} as const

/** A memtable is full above `writeBufferSize`, after a whole batch. */
const MEMTABLE_BYTES_MAX = 40 * MIB
/**
 * LevelDB ends an output table before it overlaps more than ten tables two levels below. It adds
 * tables of the upper level only if that adds none of the lower.
 */
const MERGED_BYTES_MAX = 16 * OPTIONS.maxFileSize

const BYTES = { keyEncoding: 'buffer', valueEncoding: 'buffer' } as const
const DURABLY = { sync: true } as const
/** What an iterator reads ahead in its own thread. */
const CHUNK_BYTES = 256 << 10

async function openDatabase(directory: string, options: OpenOptions): Promise<Database> {
  const db: Database = new ClassicLevel<Key, Buffer>(directory, { ...OPTIONS, ...options })
  try {
    await db.open()
    return db
  } catch (error) {
    await db.close().catch(() => undefined)
    throw openFailure(directory, error)
  }
}

/**
 * LevelDB takes the lock first. Then it refuses because the database exists, and has changed
 * nothing.
 */
async function assertUnlocked(directory: string): Promise<void> {
  try {
    await openDatabase(directory, { createIfMissing: false, errorIfExists: true })
  } catch (error) {
    if (error instanceof CordilleraError && error.code === 'DIRECTORY_IN_USE') throw error
  }
}

class ClassicLevelIterator implements EngineIterator {
  readonly #iterator: Iterator<Database, Key, Buffer>

  constructor(iterator: Iterator<Database, Key, Buffer>) {
    this.#iterator = iterator
  }

  next(count: number): Promise<readonly (readonly [Key, Uint8Array])[]> {
    return this.#iterator.nextv(count)
  }

  close(): Promise<void> {
    return this.#iterator.close()
  }
}

/**
 * From the table that LevelDB prints for people. Its columns are level, files, size in MiB
 * (rounded), …
 */
function levelBytes(stats: string): number[] {
  const levels = [0, 0, 0, 0, 0, 0, 0]
  for (const [, level, files, size] of stats.matchAll(/^ +(\d) +(\d+) +(\d+) /gm)) {
    if (files !== '0') levels[Number(level)] = (Number(size) + 1) * MIB
  }
  return levels
}

function openFailure(directory: string, error: unknown): CordilleraError {
  const cause = error instanceof Error && error.cause !== undefined ? error.cause : error
  const details = { directory }
  if (cause instanceof Error && 'code' in cause && cause.code === 'LEVEL_LOCKED') {
    const detail = `another process has the state database in ${directory} open`
    return new CordilleraError('DIRECTORY_IN_USE', { detail, details, cause })
  }
  const why = cause instanceof Error ? cause.message : String(cause)
  // LevelDB has no error code for this, only a message.
  if (why.includes('No space left on device')) {
    const detail = `the disk is too full to open the state database in ${directory}; free some space and start again`
    return new CordilleraError('DISK_FULL', { detail, details, cause })
  }
  const detail = `the state database in ${directory} cannot be opened: ${why}`
  return new CordilleraError(isDamage(why) ? 'STATE_DAMAGED' : 'DIRECTORY_INVALID', { detail, details, cause })
}

/** Messages of LevelDB. `classic-level` has one code for all errors of the platform. */
function isDamage(why: string): boolean {
  return /^Corruption: |create_if_missing is false|(?<!LOCK): (?:No such file|Is a directory|Not a directory|Invalid arg)/.test(
    why,
  )
}
