import { Buffer } from 'node:buffer'
import { open, readdir, readFile, rename, rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { CordilleraError, type Key } from '@cordillera/base'
import type { LostKeys } from '@cordillera/storage'
import { syncDirectory } from '../platform/node-disk.js'
import { copyDatabase } from './copy-database.js'
import { mendTable, type TableFile } from './leveldb-files.js'
import { describeSpan, listTables, nameOf, readTable } from './verify-tables.js'

/**
 * Repairs damaged tables of a state database where that is safe.
 *
 * A single flipped bit in a block is corrected. A block with more damage is emptied, so that
 * LevelDB can read and compact its table again, and the keys it may have held are remembered as
 * lost, in a file beside the tables. Reads of lost keys fail instead of finding nothing.
 */
export const LOST = 'LOST'

/**
 * Repairs every damaged table and keeps a copy of the damaged database. Throws `damage` and changes
 * nothing if keys would be lost and the caller does not tolerate that, if the system's own rows
 * would be lost, or if an older table could bring back older values.
 */
export async function mendTables(directory: string, damage: CordilleraError, toleratesLoss: boolean): Promise<void> {
  const mended = new Map<string, Buffer>()
  const lost = [...(await readLostKeys(directory))]
  const tables = await listTables(directory)
  for (const table of tables) {
    const file = await readTable(directory, table)
    if (file?.length !== table.bytes) throw damage
    const before = Buffer.from(file)
    const spans = mendTable(file)
    if (!file.equals(before)) mended.set(nameOf(table.number), file)
    for (const { first = table.firstKey, last: end } of spans) {
      if (!toleratesLoss || end === undefined) throw damage
      // The end of a table's last block lies behind all keys.
      const last = end.compare(table.lastKey) > 0 ? table.lastKey : end
      if (!isOfUsers(first, last)) throw damage
      if (tables.some((other) => isOlder(other, table) && overlaps(other, first, last))) throw damage
      lost.push({ first: decodeBound(first), last: decodeBound(last) })
    }
  }
  if (mended.size === 0) throw damage
  await copyDatabase(directory)
  if (lost.length > 0) await replaceFile(join(directory, LOST), Buffer.from(JSON.stringify(lost)))
  for (const [name, file] of mended) await replaceFile(join(directory, name), file)
}

/**
 * Empties damaged blocks of all tables, and removes tables without an index. LevelDB's repair does not
 * verify what it reads, and damaged rows can end the process.
 */
export async function clearDamagedBlocks(directory: string): Promise<void> {
  for (const name of await readdir(directory)) {
    if (!name.endsWith('.ldb')) continue
    const path = join(directory, name)
    const file = await readFile(path)
    const before = Buffer.from(file)
    if (mendTable(file).some(({ last }) => last === undefined)) await rm(path)
    else if (!file.equals(before)) await replaceFile(path, file)
  }
}

/** Throws `STATE_DAMAGED` when keys were lost earlier. */
export async function assertNothingLost(directory: string): Promise<void> {
  const [first] = await readLostKeys(directory)
  if (first === undefined) return
  throw new CordilleraError('STATE_DAMAGED', { detail: `the state database has lost ${describeSpan(first)}` })
}

/** Keys that were lost earlier. */
export async function readLostKeys(directory: string): Promise<readonly LostKeys[]> {
  const text = await readFile(join(directory, LOST), 'utf8').catch((error) => {
    if (error.code === 'ENOENT' || error.code === 'ENOTDIR') return '[]'
    throw error
  })
  try {
    return JSON.parse(text)
  } catch (cause) {
    throw new CordilleraError('STATE_DAMAGED', { detail: 'the list of lost keys is damaged', cause })
  }
}

/** LevelDB shortens bounds. They may end with a byte 0x80, which sorts behind the char 0x7f and before all others. */
function decodeBound(bytes: Buffer): Key {
  return bytes.toString().replace('\ufffd', '\x80')
}

/** The system's own keys, and all rows that are not data, must be whole. See `engine-keys.ts` in `state`. */
function isOfUsers(first: Buffer, last: Buffer): boolean {
  return first.toString('latin1') >= 'd\x01' && last.toString('latin1') <= 'e'
}

function isOlder(one: TableFile, other: TableFile): boolean {
  return one.level > other.level || (one.level === 0 && other.level === 0 && one.number < other.number)
}

function overlaps({ firstKey, lastKey }: TableFile, first: Buffer, last: Buffer): boolean {
  return firstKey.compare(last) <= 0 && lastKey.compare(first) >= 0
}

/** Replaces a file atomically: after a crash it has the old or the new content. */
async function replaceFile(path: string, content: Uint8Array): Promise<void> {
  const file = await open(`${path}.new`, 'w')
  try {
    await file.writeFile(content)
    await file.datasync()
  } finally {
    await file.close()
  }
  await rename(`${path}.new`, path)
  await syncDirectory(dirname(path))
}
