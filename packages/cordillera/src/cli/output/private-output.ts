import { fchmodSync, fstatSync } from 'node:fs'
import { invalidConfig, messageOf } from '@cordillera/runtime'

/**
 * Closes the file behind a descriptor to other users, because a shell creates the file of `> FILE`
 * for everybody to read. Terminals and pipes stay as they are, and Windows has no such modes.
 */
export function makePrivate(descriptor: number): void {
  const stats = fstatSync(descriptor)
  if (process.platform === 'win32' || !stats.isFile() || (stats.mode & 0o077) === 0) return
  try {
    fchmodSync(descriptor, 0o600)
  } catch (cause) {
    const problem = `other users can read the output file, and its mode cannot be changed (${messageOf(cause)})`
    throw invalidConfig(`${problem}; write to a new file after "umask 077"`, cause)
  }
}
