import type { Buffer } from 'node:buffer'
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type Clock, CordilleraError, paced } from '@cordillera/base'
import { splitKeyspace } from '@cordillera/ranges'
import type { LostKeys } from '@cordillera/storage'
import { findDamagedBlocks, readManifest, type TableFile } from './leveldb-files.js'
import { awaitSpareDescriptors, isOutOfDescriptors } from './spare-descriptors.js'

/** Tables that have yet to be verified. */
export type UnverifiedTables = readonly TableFile[]

/**
 * Verifies the tables of a closed LevelDB database, newest first, until `bytesMax` are read.
 * Returns the others. Throws `STATE_DAMAGED` with the file, and the keys that it may have lost.
 *
 * LevelDB does not verify what it reads. Damaged keys would be missing, and the next compaction
 * would give the damaged rows a valid checksum.
 */
export async function verifyTables(directory: string, bytesMax: number): Promise<readonly TableFile[]> {
  const tables = [...(await listTables(directory))].sort((a, b) => b.number - a.number)
  let bytes = 0
  let verified = 0
  let reading = tables[0] && readTable(directory, tables[0])
  for (; verified < tables.length && bytes < bytesMax; verified++) {
    const table = tables[verified]!
    const file = await reading
    const next = tables[verified + 1]
    // Read the next table while this one is verified.
    reading = next && readTable(directory, next)
    verifyTable(table, file)
    bytes += table.bytes
  }
  await reading
  return tables.slice(verified)
}

/** Verifies tables of an open database. Skips those that a compaction has removed. */
export async function verifyLater(
  directory: string,
  tables: UnverifiedTables,
  clock: Clock,
  isClosed: () => boolean,
): Promise<void> {
  for (const table of tables) {
    if (isClosed()) return
    await paced(clock, async () => {
      const file = await readTable(directory, table)
      if (file !== undefined) verifyTable(table, file)
    })
  }
}

/** Throws `STATE_DAMAGED`. */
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

/** Keys of data begin with a tag and their keyspace; see `engine-keys.ts` in `state`. */
function describeKey(engineKey: string): string {
  const found = engineKey.startsWith('d') ? splitKeyspace(engineKey.slice(1)) : undefined
  return found === undefined ? JSON.stringify(engineKey) : `${JSON.stringify(found.key)} of keyspace ${found.keyspace}`
}

/** Empty if LevelDB will not find any tables either. It then reports why. */
export async function listTables(directory: string): Promise<readonly TableFile[]> {
  const name = await readFile(join(directory, 'CURRENT'), 'utf8').catch(() => '')
  if (name === '') return []
  const manifest = await readFile(join(directory, name.trim())).catch(() => undefined)
  if (manifest === undefined) return []
  const { logNumber, tables } = tryReadManifest(manifest)
  const files = await readdir(directory)
  const known = new Set(tables.map(({ number }) => nameOf(number)))
  const isUnknown = (file: string): boolean => file.endsWith('.ldb') && !known.has(file)
  // LevelDB would delete tables that an older copy of the manifest does not name.
  if (logNumber > 0 && !files.includes(nameOf(logNumber, 'log')) && files.some(isUnknown)) {
    throw damaged(name.trim(), 'is older than the others')
  }
  return tables
}

function tryReadManifest(file: Buffer): ReturnType<typeof readManifest> {
  try {
    return readManifest(file)
  } catch {
    return { logNumber: 0, tables: [] }
  }
}

export async function readTable(directory: string, { number }: TableFile): Promise<Buffer | undefined> {
  for (;;) {
    try {
      return await readFile(join(directory, nameOf(number)))
    } catch (error) {
      // A file that cannot be opened for want of descriptors is not damaged.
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
