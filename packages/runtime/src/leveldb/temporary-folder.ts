import { access, lstat, mkdir, mkdtemp, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { isOpenInThisProcess } from '../platform/directory-lock.js'
import { assertLevelDbLoaded, CheckedLevel } from './checked-level.js'

export interface TemporaryFolder {
  /** Empty at first. */
  readonly path: string
  remove(): Promise<void>
}

const NAME = /^cordillera-(?:import|restore)-\w{6}$/
/** An empty database. Unlike a process id, its lock also holds between containers. */
const IN_USE = 'in-use'

/**
 * Creates a folder in `TMPDIR` for a copy of the user's data. First it deletes those that killed
 * processes have left. Rejects with the system's error.
 */
export async function createTemporaryFolder(purpose: 'import' | 'restore'): Promise<TemporaryFolder> {
  assertLevelDbLoaded()
  for (const name of await readdir(tmpdir()).catch(() => [])) {
    if (NAME.test(name)) await removeIfAbandoned(join(tmpdir(), name)).catch(() => {})
  }
  const folder = await mkdtemp(join(tmpdir(), `cordillera-${purpose}-`))
  const path = join(folder, 'data')
  const lock = new CheckedLevel(join(folder, IN_USE))
  const remove = () => removeLocked(folder, lock)
  // Without the lock, the folder is only never seen as abandoned.
  await lock.open().catch(() => {})
  await mkdir(path).catch((error) => remove().finally(() => Promise.reject(error)))
  return { path, remove }
}

/** Rejects if the folder is in use. */
async function removeIfAbandoned(folder: string): Promise<void> {
  const stats = await lstat(folder)
  if (!stats.isDirectory() || stats.uid !== (process.getuid?.() ?? stats.uid)) return
  // LevelDB writes this file only once it has the lock.
  await access(join(folder, IN_USE, 'CURRENT'))
  if (isOpenInThisProcess(join(folder, IN_USE, 'LOCK'))) return
  const lock = new CheckedLevel(join(folder, IN_USE))
  await lock.open()
  await removeLocked(folder, lock)
}

/** The data goes first, so that a kill in between cannot leave it without its lock. */
async function removeLocked(folder: string, lock: CheckedLevel): Promise<void> {
  await rm(join(folder, 'data'), { recursive: true, force: true }).finally(() => lock.close())
  await rm(folder, { recursive: true, force: true, maxRetries: 3 })
}
