import { existsSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { CordilleraError, hasCode } from '@cordillera/base'
import { IDENTITY_FILE, readProtocol } from '@cordillera/node'
import { OverlayDisk, type StateEngine } from '@cordillera/storage'
import { directoryError } from '../directory/claim-directory.js'
import { isOwnEntry, LOG, refuseForeignContents, refuseSiblingStores, STATE } from '../directory/directory-contents.js'
import { tryReadOwner } from '../directory/owner-file.js'
import { openReadOnlyEngine, type ReadOptions } from '../leveldb/read-only-engine.js'
import { lockDirectory } from '../platform/directory-lock.js'
import { FileSystemDisk } from '../platform/file-system-disk.js'
import { release } from '../version.js'
import type { NodeDirectory } from './data-directory.js'

/**
 * Gives a node the contents of a data directory, and keeps the node's writes in memory. It holds no
 * lock. Instead, the directory counts as gone once a writer has touched it, and nothing that the
 * node reads after that may be trusted.
 *
 * The node has to write, because after a crash the last entries are only in the Raft log. No lock
 * would work for several readers, on a read-only mount, and between containers.
 *
 * `path` must be absolute. Throws `DIRECTORY_IN_USE` while the directory has an owner.
 */
export async function openReadOnlyDirectory(path: string, options: ReadOptions): Promise<NodeDirectory> {
  const identityFiles = FileSystemDisk.forReading(path)
  const logFiles = FileSystemDisk.forReading(join(path, LOG))
  let lossDetector: NodeDirectory['lossDetector'] | undefined
  let engine: Promise<StateEngine> | undefined
  const close = async (): Promise<void> => {
    await Promise.all([identityFiles.closeFiles(), logFiles.closeFiles()])
    await engine?.then(
      (opened) => opened.close(),
      () => {},
    )
  }
  try {
    lossDetector = await detectWriter(path)
    await refuseForeignContents(path)
    await refuseSiblingStores(path)
    const identityDisk = await OverlayDisk.over(identityFiles, isOwnEntry)
    await readProtocol(identityDisk, release)
    const logDisk = existsSync(join(path, LOG)) ? await OverlayDisk.over(logFiles) : new OverlayDisk()
    const opening = openReadOnlyEngine(join(path, STATE), options)
    engine = opening
    // The node explains damage, and never replaces the database of a range without other replicas.
    await opening.catch((error) => (hasCode(error, 'STATE_DAMAGED') ? undefined : Promise.reject(error)))
    return { identityDisk, logDisk, lossDetector, openEngine: () => opening, close }
  } catch (error) {
    await close()
    throw await directoryError(path, lossDetector?.isGone() ? lossDetector.goneError() : error)
  }
}

async function detectWriter(path: string): Promise<NodeDirectory['lossDetector']> {
  // An owner replaces the first before it deletes a table. It replaces the second after it has
  // written the owner file, and before it accepts a write.
  const files = [join(path, STATE, 'CURRENT'), join(path, IDENTITY_FILE)]
  const stamps = files.map(stampOf)
  // The stamps come first, so an owner that the next two checks miss has yet to change them.
  const unlock = await lockDirectory(path)
  unlock()
  if ((await tryReadOwner(path)) !== undefined && existsSync(join(path, LOG))) {
    // The owner was killed, or it runs in another container. In that case its next write shows here.
    const log = join(path, LOG)
    const written = [join(path, STATE), log, ...readdirSync(log).map((name) => join(log, name))]
    files.push(...written)
    stamps.push(...written.map(stampOf))
  }
  let isGone = false
  return {
    isGone: () => {
      isGone ||= files.some((file, i) => stampOf(file) !== stamps[i])
      return isGone
    },
    goneError: () =>
      new CordilleraError('DIRECTORY_IN_USE', {
        detail: `${path} was opened for writing, moved or deleted while it was open read-only; open it again`,
      }),
  }
}

function stampOf(path: string): string {
  try {
    const { dev, ino, size, mtimeNs } = statSync(path, { bigint: true })
    return `${dev} ${ino} ${size} ${mtimeNs}`
  } catch {
    return ''
  }
}
