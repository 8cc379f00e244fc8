import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import { findDamagedBlocks, isLogDamaged, tryReadManifest } from './leveldb-files.js'
import { nameOf } from './verify-tables.js'

const RESTORE = 'Restore the database from a backup'
const RESTORE_OR_DROP = `${RESTORE}, or open it once with classic-level to drop the damaged writes`

/**
 * Verifies the checksums of `copy`, a copy of the database in `source` that LevelDB has not opened
 * yet. LevelDB would refuse a table only in mid-import, and silently skip damaged log records.
 *
 * Ignores files that the manifest does not need, because a crash can leave them half written.
 * Throws `DIRECTORY_INVALID` with the name of the first damaged file.
 */
export async function verifyForeignFiles(copy: string, source: string): Promise<void> {
  const names = new Set(await readdir(copy))
  const refusal = (file: string, what: string, remedy = RESTORE): CordilleraError => {
    const detail = `${join(source, file)} is ${what}, so nothing was imported. ${remedy}`
    return new CordilleraError('DIRECTORY_INVALID', { detail, details: { file } })
  }
  const read = (name: string) =>
    names.has(name) ? readFile(join(copy, name)) : Promise.reject(refusal(name, 'missing'))

  const manifestName = (await read('CURRENT')).toString().trim()
  if (!/^MANIFEST-\d+$/.test(manifestName)) throw refusal('CURRENT', 'damaged')
  const manifest = await read(manifestName)
  if (isLogDamaged(manifest)) throw refusal(manifestName, 'damaged')
  const contents = tryReadManifest(manifest)
  if (contents === undefined) throw refusal(manifestName, "not in LevelDB's format", 'Import only LevelDB databases')
  const { logNumber, tables } = contents
  for (const { number, bytes } of tables) {
    // Before version 1.14, LevelDB named its tables `.sst`.
    const name = [nameOf(number), nameOf(number, 'sst')].find((name) => names.has(name)) ?? nameOf(number)
    if (findDamagedBlocks((await read(name)).subarray(0, bytes)).length > 0) throw refusal(name, 'damaged')
  }
  for (const name of names) {
    const isLiveLog = name.endsWith('.log') && Number.parseInt(name, 10) >= logNumber
    if (isLiveLog && isLogDamaged(await read(name))) throw refusal(name, 'damaged', RESTORE_OR_DROP)
  }
}
