import type { Buffer } from 'node:buffer'
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import { splitKeyspace } from '@cordillera/ranges'
import { isOutOfDescriptors, type LostKeys } from '@cordillera/storage'
import { awaitSpareDescriptors } from '../platform/spare-descriptors.js'
import { findDamagedBlocks, type TableFile, tryReadManifest } from './leveldb-files.js'

/**
 * Verifies every table of a closed LevelDB database. Throws `STATE_DAMAGED` with the name of the
 * first damaged file and the keys that it may have lost.
 *
 * This must finish before LevelDB opens, because LevelDB does not verify its tables. A damaged key
 * would read as missing, and the next compaction would give it a valid checksum.
 *
 * Holds two tables in memory at a time, and yields to the event loop between tables.
 */
export async function verifyTables(directory: string): Promise<void> {
  const tables = await listTables(directory)
  let reading = tables[0] && readTable(directory, tables[0])
  for (const [index, table] of tables.entries()) {
    const file = await reading
    const next = tables[index + 1]
    reading = next && readTable(directory, next)
    verifyTable(table, file)
  }
}

function verifyTable({ number, bytes, firstKey }: TableFile, file: Buffer | undefined): void {
  const name = nameOf(number)
  if (file === undefined) throw damaged(name, 'is missing or cannot be read')
  if (file.length !== bytes) throw damaged(name, `has ${file.length} bytes instead of ${bytes}`)
  const [span] = findDamagedBlocks(file)
  if (span === undefined) return
  const { first, last } = span
  if (last === undefined) throw damaged(name, 'is damaged')
  throw damaged(name, `is damaged: ${describeSpan({ first: (first ?? firstKey).toString(), last: last.toString() })}`)
}

export function describeSpan({ first, last }: LostKeys): string {
  return `keys from ${describeKey(first)} to ${describeKey(last)}`
}

/** See `engine-keys.ts` in `storage` for the key layout. */
function describeKey(engineKey: string): string {
  const found = engineKey.startsWith('d') ? splitKeyspace(engineKey.slice(1)) : undefined
  return found === undefined ? JSON.stringify(engineKey) : `${JSON.stringify(found.key)} of keyspace ${found.keyspace}`
}

/** Returns no tables if the manifest is unreadable. LevelDB reports that when it opens. */
export async function listTables(directory: string): Promise<readonly TableFile[]> {
  const name = (await tryReadFile(join(directory, 'CURRENT')))?.toString().trim() ?? ''
  if (name === '') return []
  const manifest = await tryReadFile(join(directory, name))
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

export function readTable(directory: string, { number }: TableFile): Promise<Buffer | undefined> {
  return tryReadFile(join(directory, nameOf(number)))
}

async function tryReadFile(path: string): Promise<Buffer | undefined> {
  for (;;) {
    try {
      return await readFile(path)
    } catch (error) {
      // Running out of descriptors is not damage.
      if (!isOutOfDescriptors(error)) return undefined
      await awaitSpareDescriptors()
    }
  }
}

export function nameOf(number: number, type = 'ldb'): string {
  return `${String(number).padStart(6, '0')}.${type}`
}

function damaged(file: string, what: string): CordilleraError {
  return new CordilleraError('STATE_DAMAGED', {
    detail: `the file ${file} of the state database ${what}`,
    details: { file },
  })
}
