import { mkdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { hasCode } from '@cordillera/base'
import { makeRoomToOpen } from '@cordillera/node'
import { openDatabase } from '../leveldb/classic-level-engine.js'
import { FileSystemDisk } from '../platform/file-system-disk.js'
import { PRIVATE_DIRECTORY } from '../platform/private-directory.js'
import { OWNER_LOCK } from './directory-contents.js'

/** Call exactly once. */
export type AsyncUnlock = () => Promise<void>

/**
 * Locks a directory against other containers under Linux. Node.js has no file locks, so this keeps
 * an empty LevelDB open, whose lock our binaries tie to its descriptor. See decision 0001.
 *
 * Throws `DIRECTORY_IN_USE`. `DISK_FULL` implies that nobody else held the lock.
 */
export async function takeOwnerLock(path: string): Promise<AsyncUnlock | undefined> {
  if (process.platform !== 'linux') return undefined
  const folder = join(path, OWNER_LOCK)
  const open = async () => {
    // LevelDB tries again, and reports the failure.
    await mkdir(folder, PRIVATE_DIRECTORY).catch(() => {})
    return openDatabase(folder, { createIfMissing: true })
  }
  const db = await open().catch(async (error) => {
    if (hasCode(error, 'DISK_FULL')) await makeRoomToOpen(await FileSystemDisk.open(path))
    // Without this file, LevelDB begins a new database.
    else if (hasCode(error, 'STATE_DAMAGED') || hasCode(error, 'DISK_FAILED'))
      await rm(join(folder, 'CURRENT'), { force: true })
    else throw error
    return open()
  })
  return () => db.close()
}
