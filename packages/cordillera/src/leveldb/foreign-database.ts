import type { Buffer } from 'node:buffer'
import { constants } from 'node:fs'
import { copyFile, mkdir, mkdtemp, readdir, rm, symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import { ClassicLevel } from 'classic-level'
import { isOpenInThisProcess } from '../directory/directory-lock.js'
import { causeChain, messageOf } from '../errors.js'

const DATA_FILE = /^(?:CURRENT|MANIFEST-\d+|\d+\.(?:ldb|sst|log))$/
const PAGE_ENTRIES = 2_000
const PAGE_BYTES = 1 << 20

/**
 * Reads all entries of another program's closed LevelDB database, page by page. LevelDB rewrites
 * files whenever it opens, so this reads a temporary copy. `source` must be an absolute path.
 *
 * Throws `DIRECTORY_IN_USE` or `DIRECTORY_INVALID`.
 */
export async function* readForeignDatabase(source: string): AsyncGenerator<[key: Buffer, value: Buffer][]> {
  const scratch = await mkdtemp(join(tmpdir(), 'cordillera-import-'))
  let lock: ClassicLevel | undefined
  let copy: ClassicLevel<Buffer, Buffer> | undefined
  try {
    lock = await tryLock(source, join(scratch, 'lock'))
    for (const name of await readdir(source)) {
      if (DATA_FILE.test(name)) await copyFile(join(source, name), join(scratch, name), constants.COPYFILE_FICLONE)
    }
    copy = new ClassicLevel(scratch, { createIfMissing: false, keyEncoding: 'buffer', valueEncoding: 'buffer' })
    await copy.open()
    const iterator = copy.iterator({ highWaterMarkBytes: PAGE_BYTES })
    for (let page = await iterator.nextv(PAGE_ENTRIES); page.length > 0; page = await iterator.nextv(PAGE_ENTRIES)) {
      yield page
    }
  } catch (cause) {
    if (cause instanceof CordilleraError) throw cause
    const detail = `${source} cannot be read: ${messageOf(causeChain(cause).at(-1) ?? cause)}`
    throw new CordilleraError('DIRECTORY_INVALID', { detail, cause })
  } finally {
    await Promise.allSettled([copy?.close(), lock?.close()])
    await rm(scratch, { recursive: true, force: true })
  }
}

/**
 * Holds the source's lock through an empty database whose lock file is a link to it. Returns
 * undefined if the source cannot be locked at all, such as on a read-only disk.
 */
async function tryLock(source: string, scratch: string): Promise<ClassicLevel | undefined> {
  const inUse = new CordilleraError('DIRECTORY_IN_USE', { detail: `${source} is open; close it before you import it` })
  if (!(await readdir(source)).includes('LOCK')) return undefined
  if (isOpenInThisProcess(join(source, 'LOCK'))) throw inUse
  try {
    await mkdir(scratch)
    await symlink(join(source, 'LOCK'), join(scratch, 'LOCK'))
    const lock = new ClassicLevel(scratch)
    await lock.open()
    return lock
  } catch (error) {
    if ((error as { cause?: { code?: string } }).cause?.code === 'LEVEL_LOCKED') throw inUse
    return undefined
  }
}
