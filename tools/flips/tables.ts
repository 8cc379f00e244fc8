import { closeSync, cpSync, openSync, readdirSync, readFileSync, statSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import type { Random } from '@cordillera/base'
import { ClassicLevel } from 'classic-level'
import { findFlippedBits, readBlocks } from '#runtime/leveldb/leveldb-files.js'
import type { Span } from './model.js'

/** Works on the LevelDB files of a data directory, without any of the engine's reads. */

export interface Flip {
  table: string
  bit: number
}

export type Read = { key: string } | (Span & { reverse?: boolean })

/** The start of the engine's key for an entry of the default keyspace. */
const DATA = 'ddefault\0'

const stateOf = (directory: string) => join(directory, 'state')

export function tablesOf(directory: string) {
  return readdirSync(stateOf(directory))
    .filter((name) => name.endsWith('.ldb'))
    .sort()
}

/** LevelDB turns its log into a table when it opens. */
export async function writeTable(directory: string, compression: boolean) {
  const db = new ClassicLevel(stateOf(directory), { compression })
  await db.open()
  await db.close()
}

/** Every bit of every table is equally likely. */
export function chooseFlip(directory: string, random: Random): Flip {
  const tables = tablesOf(directory).map((table) => ({
    table,
    bits: 8 * statSync(join(stateOf(directory), table)).size,
  }))
  let bit = random.below(tables.reduce((sum, { bits }) => sum + bits, 0))
  while (bit >= tables[0]!.bits) bit -= tables.shift()!.bits
  return { table: tables[0]!.table, bit }
}

/** Changes the file in place, as a bad disk or bad memory would. */
export function applyFlip(directory: string, flip: Flip) {
  const { table, bit } = flip
  const path = join(stateOf(directory), table)
  const file = openSync(path, 'r+')
  writeSync(file, Buffer.of(readFileSync(path)[bit >> 3]! ^ (1 << (bit & 7))), 0, 1, bit >> 3)
  closeSync(file)
}

/** The keys of the block with this bit, or undefined for the filter, index and footer. */
export function spanAround(intactDirectory: string, { table, bit }: Flip) {
  const blocks = [...readBlocks(readFileSync(join(stateOf(intactDirectory), table)))]
  const block = blocks.find(({ end }) => bit >> 3 < end)
  if (block === undefined) return undefined
  const userKey = (bound: unknown) => (String(bound).startsWith(DATA) ? String(bound).slice(DATA.length) : undefined)
  return { gte: userKey(block.first) ?? '', lte: userKey(block.last) ?? '~' }
}

/**
 * Names the part that LevelDB reads wrongly after the flip: `nothing`, `keys`, the `values` of
 * entries, or the store's other `records`. A bit outside the blocks of rows can hide any key.
 */
export function effectOf(intactDirectory: string, { table, bit }: Flip) {
  const file = readFileSync(join(stateOf(intactDirectory), table))
  file[bit >> 3]! ^= 1 << (bit & 7)
  const [{ alters = 'keys', first = '', last = '' } = {}] = findFlippedBits(file) ?? []
  const hasOnlyEntries = [first, last].every((bound) => String(bound).startsWith(DATA))
  return alters === 'values' && !hasOnlyEntries ? 'records' : alters
}

/**
 * Repeats a read with LevelDB alone, on a new copy of the tables with the same flip. Returns the
 * error that LevelDB reports, if any. An iterator runs to its end, because only then does
 * `classic-level` look at its status.
 */
export async function askLevelDb(
  { intact, scratch, flip }: { intact: string; scratch: string; flip: Flip },
  read: Read,
) {
  cpSync(stateOf(intact), stateOf(scratch), { recursive: true })
  const db = new ClassicLevel(stateOf(scratch), { valueEncoding: 'buffer' })
  await db.open()
  applyFlip(scratch, flip)
  try {
    if ('key' in read) await db.get(DATA + read.key)
    else {
      const { gte = '', lt = '~', lte, reverse = false } = read
      const end = lte === undefined ? { lt: DATA + lt } : { lte: DATA + lte }
      await db.iterator({ gte: DATA + gte, reverse, ...end }).all()
    }
    return undefined
  } catch (error) {
    return (error as Error).message
  } finally {
    await db.close()
    await ClassicLevel.destroy(stateOf(scratch))
  }
}
