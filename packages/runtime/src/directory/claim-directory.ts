import { join } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import { causeChain, messageOf } from '../errors.js'
import { assertUnlocked } from '../leveldb/classic-level-engine.js'
import { refuseForeignContents, STATE, userAtRiskFromRoot } from './directory-contents.js'
import { isOpenInThisProcess, lockDirectory, type Unlock } from './directory-lock.js'
import { describeOwner, removeOwner, tryReadOwner } from './owner-file.js'

/** Locks an existing directory, checks that it is ours, and tidies up after a dead owner. */
export async function claimDirectory(path: string): Promise<Unlock> {
  const unlock = await lockDirectory(path)
  try {
    refuseRoot(path)
    const [former] = await Promise.all([tryReadOwner(path), refuseForeignContents(path)])
    if (former === undefined) return unlock
    // A worker thread that is ending loses the lock before its LevelDB has closed.
    const isEnding = former.pid === process.pid && isOpenInThisProcess(join(path, STATE, 'LOCK'))
    if (isEnding) throw new CordilleraError('DIRECTORY_IN_USE')
    // Only LevelDB's lock shows an owner in another container.
    await assertUnlocked(join(path, STATE))
    await removeOwner(path)
    return unlock
  } catch (error) {
    unlock()
    throw error
  }
}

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
  if (causeChain(error).some(({ code }) => code === 'LEVEL_LOCKED' || code === 'DIRECTORY_IN_USE')) {
    const owner = await tryReadOwner(path)
    const detail = `${path} is in use by ${describeOwner(owner)}; stop it, or choose another directory`
    return new CordilleraError('DIRECTORY_IN_USE', { detail, details: { path, ...owner }, cause: error })
  }
  const isReadOnly = causeChain(error).some(({ code }) => code === 'EROFS')
  const next = isReadOnly ? '. Make it writable, or read it with open(path, { readOnly: true })' : ''
  const detail = `${path} cannot be used: ${messageOf(error)}${next}`
  return new CordilleraError('DIRECTORY_INVALID', { detail, cause: error })
}
