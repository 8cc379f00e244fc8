import { mkdirSync, mkdtempSync, rmSync, statfsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { ROOT } from '../../tools/paths.ts'

export const DATA_PATH = fileURLToPath(new URL('bench/.data', ROOT))

const TMPFS = 0x01021994

/** Creates a directory that is removed on exit. Refuses tmpfs, where a sync costs nothing. */
export function makeRunDirectory(dataPath: string) {
  mkdirSync(dataPath, { recursive: true })
  if (statfsSync(dataPath).type === TMPFS) {
    throw new Error(`${dataPath} is on tmpfs. Use --data to choose a directory on a real disk.`)
  }
  const directory = mkdtempSync(join(resolve(dataPath), 'run-'))
  process.on('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 5 }))
  return directory
}
