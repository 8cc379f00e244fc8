import { join } from 'node:path'
import { CordilleraError, hasCode } from '@cordillera/base'
import { causeChain, messageOf } from '../errors.js'
import { assertLevelDbLoaded } from '../leveldb/checked-level.js'
import { assertUnlocked } from '../leveldb/classic-level-engine.js'
import { isOpenInThisProcess, lockDirectory } from '../platform/directory-lock.js'
import { refuseForeignContents, refuseLinkedFiles, STATE, userAtRiskFromRoot } from './directory-contents.js'
import { describeOwner, removeOwner, tryReadOwner } from './owner-file.js'
import { type AsyncUnlock, takeOwnerLock } from './owner-lock.js'

interface ClaimOptions {
  /** Also succeed on a disk that is too full for anybody to become the owner. */
  readonly isDeleting?: boolean
}

/**
 * Makes this process the only user of an existing data directory. It refuses a directory with
 * another program's files, and removes the owner file that a dead process has left.
 *
 * {@link directoryError} turns a rejection into an error for the user.
 */
export async function claimDirectory(path: string, options: ClaimOptions = {}): Promise<AsyncUnlock> {
  const { isDeleting = false } = options
  assertLevelDbLoaded()
  const unlockFirst = await lockDirectory(path)
  let unlockOwner: AsyncUnlock | undefined
  const unlock = async (): Promise<void> => {
    await Promise.resolve(unlockOwner?.()).finally(unlockFirst)
  }
  try {
    refuseRoot(path)
    await refuseForeignContents(path)
    if (!isDeleting) await refuseLinkedFiles(path)
    unlockOwner = await takeOwnerLock(path).catch((error) => {
      if (isDeleting && hasCode(error, 'DISK_FULL')) return undefined
      throw error
    })
    const formerOwner = await tryReadOwner(path)
    if (formerOwner === undefined) return unlock
    // The former owner may still use the database in two cases. First, a worker thread that is
    // ending loses its locks before its LevelDB has closed.
    const statePath = join(path, STATE)
    if (formerOwner.pid === process.pid && isOpenInThisProcess(join(statePath, 'LOCK')))
      throw new CordilleraError('DIRECTORY_IN_USE')
    // Second, it may run release 0.1.0 in another container, which takes no `owner-lock`.
    await assertUnlocked(statePath)
    await removeOwner(path)
    return unlock
  } catch (error) {
    await unlock()
    throw error
  }
}

/** Throws if this process runs as root in another user's directory. */
function refuseRoot(path: string): void {
  const uid = userAtRiskFromRoot(path)
  if (uid === undefined) return
  throw new CordilleraError('DIRECTORY_INVALID', {
    detail: `${path} belongs to user ${uid}, who could not open the files that root would create. Run this as that user: sudo -u '#${uid}'`,
  })
}

/** Gives the error a code. The details of `DIRECTORY_IN_USE` describe the owner, if it is known. */
export async function directoryError(path: string, error: unknown): Promise<CordilleraError> {
  if (error instanceof CordilleraError && error.code !== 'DIRECTORY_IN_USE') return error
  const codes = causeChain(error).map(({ code }) => code)
  if (codes.includes('LEVEL_LOCKED') || codes.includes('DIRECTORY_IN_USE')) {
    const owner = await tryReadOwner(path)
    const detail = `${path} is in use by ${describeOwner(owner)}; stop it, or choose another directory`
    return new CordilleraError('DIRECTORY_IN_USE', { detail, details: { path, ...owner }, cause: error })
  }
  const isReadOnly = codes.includes('EROFS')
  const remedy = isReadOnly ? '. Make it writable, or read it with open(path, { readOnly: true })' : ''
  const detail = `${path} cannot be used: ${messageOf(error)}${remedy}`
  return new CordilleraError(codes.includes('EIO') ? 'DISK_FAILED' : 'DIRECTORY_INVALID', { detail, cause: error })
}
