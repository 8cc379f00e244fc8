import { type BigIntStats, closeSync, fstatSync, openSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import { LOG } from './directory-contents.js'

/**
 * Notices that a data directory was deleted, emptied, moved or replaced. It keeps `log/` open, so
 * that a replacement cannot get the same inode number.
 */
export class DirectoryLossDetector {
  readonly #path: string
  readonly #log: string
  readonly #fd: number
  readonly #pinned: BigIntStats

  constructor(path: string) {
    this.#path = path
    this.#log = join(path, LOG)
    this.#fd = openSync(this.#log, 'r')
    this.#pinned = fstatSync(this.#fd, { bigint: true })
  }

  isGone(): boolean {
    try {
      const { dev, ino } = statSync(this.#log, { bigint: true })
      return dev !== this.#pinned.dev || ino !== this.#pinned.ino
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException
      return code === 'ENOENT' || code === 'ENOTDIR'
    }
  }

  goneError(): CordilleraError {
    return new CordilleraError('DIRECTORY_INVALID', { detail: `${this.#path} was deleted or moved while it was open` })
  }

  /** Call exactly once. */
  close(): void {
    closeSync(this.#fd)
  }
}
