import { join } from 'node:path'
import { performance } from 'node:perf_hooks'
import { CordilleraError, hasCode, Protocol } from '@cordillera/base'
import { causeChain, messageOf } from '../errors.js'
import { assertLevelDbLoaded } from '../leveldb/checked-level.js'
import { assertUnlocked } from '../leveldb/classic-level-engine.js'
import { refuseForeignContents, refuseLinkedFiles, STATE, userAtRiskFromRoot } from './directory-contents.js'
import { isLockedByThisProcess, isOpenInThisProcess, lockDirectory } from './directory-lock.js'
import { flockHint, tryFlock } from './flock.js'
import { describeOwner, type Owner, removeOwner, tryReadOwner } from './owner-file.js'
import { type AsyncUnlock, takeOwnerLock } from './owner-lock.js'

interface ClaimOptions {
  /** The directory's protocol, if it is known. Release 0.1.0 can own only those with the first. */
  readonly protocol?: number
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
  const { protocol = Protocol.first, isDeleting = false } = options
  assertLevelDbLoaded()
  const unlockFirst = await lockDirectory(path)
  let unlockFlock: AsyncUnlock | undefined
  let unlockOwner: AsyncUnlock | undefined
  const unlock = async (): Promise<void> => {
    await Promise.resolve(unlockOwner?.()).finally(unlockFlock).finally(unlockFirst)
  }
  try {
    refuseRoot(path)
    // This comes second because it costs a process, which a rival in the same container never pays.
    if (protocol === Protocol.first) unlockFlock = await tryFlock(path)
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
    if (isThreadEnding(formerOwner, join(statePath, 'LOCK'), unlockFlock !== undefined))
      throw new CordilleraError('DIRECTORY_IN_USE')
    // Second, it may run release 0.1.0 in another container, and either of us may lack `flock`.
    await assertUnlocked(statePath)
    await removeOwner(path)
    return unlock
  } catch (error) {
    await unlock()
    throw error
  }
}

function isThreadEnding({ pid, started }: Owner, lockFile: string, hasFlock: boolean): boolean {
  if (pid !== process.pid) return false
  if (!hasFlock) return isOpenInThisProcess(lockFile)
  // LevelDB's descriptor survives `process.execve`, and keeps its lock until the next owner opens.
  // A child process inherits it too, but without the lock.
  return Date.parse(started) >= performance.timeOrigin && isLockedByThisProcess(lockFile)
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
    const detail = `${path} is in use by ${describeOwner(owner)}; stop it, or choose another directory${flockHint(error)}`
    return new CordilleraError('DIRECTORY_IN_USE', { detail, details: { path, ...owner }, cause: error })
  }
  const isReadOnly = codes.includes('EROFS')
  const remedy = isReadOnly ? '. Make it writable, or read it with open(path, { readOnly: true })' : ''
  const detail = `${path} cannot be used: ${messageOf(error)}${remedy}`
  return new CordilleraError(codes.includes('EIO') ? 'DISK_FAILED' : 'DIRECTORY_INVALID', { detail, cause: error })
}
