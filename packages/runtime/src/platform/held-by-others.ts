import * as fs from 'node:fs/promises'
import { causeChain } from '../errors.js'
import { delay } from './host-timers.js'

/** Windows reports a missing permission with the same codes, so that error comes late. */
const HELD_CODES = ['EPERM', 'EBUSY', 'EACCES']
/** With {@link ATTEMPTS_MAX}, another program gets five seconds to let go of the file. */
const HELD_FILE_POLL_MS = 20
/** Outlasts a brief look at the file. A missing permission is reported only after all of them. */
const ATTEMPTS_MAX = 250

/**
 * Windows cannot replace a file, or rename its folder, while any process has it open. Another
 * `open()`, a virus scanner or an indexer does that for a moment. So on Windows, this repeats a
 * refused rename or removal for about five seconds. A refusal has changed nothing on the disk.
 */
export async function retryWhileHeld(change: () => Promise<void>, platform = process.platform): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await change()
    } catch (error) {
      if (platform !== 'win32' || !causeChain(error).some(isHeld) || attempt === ATTEMPTS_MAX) throw error
    }
    await delay(HELD_FILE_POLL_MS)
  }
}

/** LevelDB renames a file whenever it opens, and gives only a message if that fails. */
function isHeld({ code = '', message }: NodeJS.ErrnoException): boolean {
  return HELD_CODES.includes(code) || message.startsWith('IO error: RenameFile')
}

/** Use this instead of the `rename` of Node.js. */
export function rename(from: string, to: string): Promise<void> {
  return retryWhileHeld(() => fs.rename(from, to))
}
