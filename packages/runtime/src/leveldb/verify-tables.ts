import type { Buffer } from 'node:buffer'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { CordilleraError, hasCode, quoteKey } from '@cordillera/base'
import { splitKeyspace } from '@cordillera/ranges'
import { isTransient, type LostKeys } from '@cordillera/storage'
import { setImmediate } from '../platform/host-timers.js'
import { readBlocks, type TableFile, tryReadManifest } from './leveldb-files.js'
import { type SalvagedFile, salvageFile } from './salvage-file.js'
import type { TableSizes } from './table-sizes.js'

/** The uncompressed size of a part. Each takes one turn of the event loop. */
const PART_BYTES = 2 << 20
/** A missing permission, or another program's lock. The file is intact, and must not be replaced. */
const DENIED = ['EACCES', 'EPERM', 'EBUSY']

/**
 * Verifies a table, and measures its compression on the way. Throws `STATE_DAMAGED` with the name
 * of the file and the keys that it may have lost.
 */
export async function verifyTable(table: TableFile, file: Buffer | undefined): Promise<TableSizes> {
  const { number, bytes, firstKey, lastKey } = table
  const name = nameOf(number)
  if (file === undefined) throw damaged(name, 'is missing or cannot be read')
  if (file.length !== bytes) throw damaged(name, `has ${file.length} bytes instead of ${bytes}`)
  const parts: TableSizes['parts'][number][] = []
  let start = 0
  let saved = 0
  let blockStart = 0
  let blockBytes = 0
  try {
    for (const { first = firstKey, last, isIntact, end, savedBytes } of readBlocks(file)) {
      if (!isIntact) throw damaged(name, `is damaged: ${describeSpan({ first: `${first}`, last: `${last}` })}`)
      saved += savedBytes
      blockBytes = Math.max(blockBytes, end - blockStart + savedBytes)
      blockStart = end
      if (end - start + saved < PART_BYTES || last.compare(lastKey) >= 0) continue
      parts.push([last.toString('latin1'), end - start, end - start + saved])
      start = end
      saved = 0
      await new Promise((resolve) => setImmediate(resolve))
    }
  } catch (error) {
    throw hasCode(error, 'STATE_DAMAGED') ? error : damaged(name, 'is damaged')
  }
  parts.push([lastKey.toString('latin1'), bytes - start, bytes - start + saved])
  return { first: firstKey.toString('latin1'), parts, blockBytes }
}

export function describeSpan({ first, last }: LostKeys): string {
  return `keys from ${describeKey(first)} to ${describeKey(last)}`
}

/** See `engine-keys.ts` in `storage` for the key layout. */
function describeKey(engineKey: string): string {
  const found = engineKey.startsWith('d') ? splitKeyspace(engineKey.slice(1)) : undefined
  return found === undefined ? JSON.stringify(engineKey) : `${quoteKey(found.key)} of keyspace ${found.keyspace}`
}

/**
 * Throws `STATE_DAMAGED` if the manifest has a bad sector. If it is missing or malformed, this
 * returns no tables, and LevelDB reports that when it opens.
 */
export async function listTables(directory: string): Promise<readonly TableFile[]> {
  const name = (await tryReadFile(directory, 'CURRENT'))?.toString().trim() ?? ''
  if (name === '') return []
  const manifest = await tryReadFile(directory, name)
  if (manifest === undefined) return []
  const { logNumber, tables } = tryReadManifest(manifest) ?? { logNumber: 0, tables: [] }
  const files = await readdir(directory)
  const known = new Set(tables.map(({ number }) => nameOf(number)))
  const isUnknown = (file: string): boolean => file.endsWith('.ldb') && !known.has(file)
  // LevelDB would delete tables that an older copy of the manifest does not name.
  if (logNumber > 0 && !files.includes(nameOf(logNumber, 'log')) && files.some(isUnknown)) {
    throw damaged(name, 'is older than the tables')
  }
  return tables
}

/** Throws `STATE_DAMAGED` if the table has a bad sector. */
export function readTable(directory: string, { number }: TableFile): Promise<Buffer | undefined> {
  return tryReadFile(directory, nameOf(number))
}

/** The first of LevelDB's logs that has a bad sector. LevelDB reports an unreadable directory. */
export async function findUnreadableLog(directory: string): Promise<string | undefined> {
  for (const name of await readdir(directory).catch(() => [])) {
    if (name.endsWith('.log') && (await trySalvageFile(directory, name))?.hasBadSector) return name
  }
  return undefined
}

async function tryReadFile(directory: string, name: string): Promise<Buffer | undefined> {
  const file = await trySalvageFile(directory, name)
  if (file?.hasBadSector) throw badSectorIn(name)
  return file?.bytes
}

export function trySalvageFile(directory: string, name: string): Promise<SalvagedFile | undefined> {
  // Neither a shortage nor an interrupted read is damage.
  return salvageFile(join(directory, name)).catch((error) =>
    isTransient(error) || DENIED.includes(error.code) ? Promise.reject(error) : undefined,
  )
}

export function nameOf(number: number, type = 'ldb'): string {
  return `${String(number).padStart(6, '0')}.${type}`
}

export function damaged(file: string, what: string): CordilleraError {
  return new CordilleraError('STATE_DAMAGED', {
    detail: `the file ${file} of the state database ${what}`,
    details: { file },
  })
}

export function badSectorIn(file: string): CordilleraError {
  const { message } = damaged(file, 'has a sector that the disk cannot read')
  return new CordilleraError('STATE_DAMAGED', { detail: message, details: { file, hasBadSector: true } })
}

export function isBadSector(error: unknown): error is CordilleraError {
  return error instanceof CordilleraError && error.details?.hasBadSector === true
}

export function damageWasCopied(tableNumber: number): CordilleraError {
  return damaged(nameOf(tableNumber), 'was damaged, and a compaction has copied its rows')
}
