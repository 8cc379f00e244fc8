import type { Buffer } from 'node:buffer'
import { constants } from 'node:fs'
import { copyFile, mkdir, open, readdir, symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { CordilleraError, MAKE_ROOM } from '@cordillera/base'
import { causeChain, invalidConfig, lackOfSpaceIn, lockFailureIn, messageOf } from '../errors.js'
import { isOpenInThisProcess } from '../platform/directory-lock.js'
import { assertLevelDbLoaded, CheckedLevel } from './checked-level.js'
import { createTemporaryFolder } from './temporary-folder.js'
import { verifyForeignFiles } from './verify-foreign-files.js'

const DATA_FILE = /^(?:CURRENT|MANIFEST-\d+|\d+\.(?:ldb|sst|log))$/
/** Spreads the cost of a trip to the thread pool over many small entries. */
const PAGE_ENTRIES = 1_000
/** A copy holds several pages at once, so large values must not make them large. */
const PAGE_BYTES = 512 << 10

type Database = CheckedLevel<Buffer, Buffer>
type Lock = { close(): Promise<void> }
export type ForeignSpan = { readonly gte: Buffer; readonly lt?: Buffer }
/** The entries of a span in key order, one page at a time. */
export type ForeignPages = AsyncGenerator<[key: Buffer, value: Buffer][]>
/** A page ends with the entry that exceeds `pageBytesMax`, or earlier. */
export type ReadPages = (span: ForeignSpan, pageBytesMax?: number) => ForeignPages

/**
 * Lets `use` read another program's closed LevelDB database. LevelDB rewrites files whenever it
 * opens, so this opens a temporary copy. `source` must be an absolute path.
 *
 * Throws `DIRECTORY_IN_USE` or `DIRECTORY_INVALID` for the source, and `CONFIG_INVALID` or
 * `DISK_FULL` for the temporary directory.
 */
export async function withForeignDatabase<T>(source: string, use: (read: ReadPages) => Promise<T>): Promise<T> {
  assertLevelDbLoaded()
  const scratch = await createTemporaryFolder('import').catch((cause) => {
    if (lackOfSpaceIn(cause)) throw noRoomFor(source, cause)
    const problem = `the temporary directory ${tmpdir()} cannot be used (${cause.code})`
    throw invalidConfig(`${problem}. Set TMPDIR to a writable directory with room for a copy of ${source}`, cause)
  })
  const fail = (cause: unknown): never => {
    if (cause instanceof CordilleraError) throw cause
    if (lackOfSpaceIn(cause)) throw noRoomFor(source, cause)
    const detail = `${source} cannot be read: ${messageOf(causeChain(cause).at(-1) ?? cause)}`
    throw new CordilleraError('DIRECTORY_INVALID', { detail, cause })
  }
  let lock: Lock | undefined
  let copy: Database | undefined
  try {
    lock = await tryLock(source, join(scratch.path, 'source-lock')).catch(fail)
    copy = await openCopy(source, scratch.path).catch(fail)
    return await use((span, bytesMax = PAGE_BYTES) => pagesOf(copy!, span, Math.min(bytesMax, PAGE_BYTES), fail))
  } finally {
    await Promise.allSettled([copy?.close(), lock?.close()])
    await scratch.remove()
  }
}

function noRoomFor(source: string, cause: unknown): CordilleraError {
  const problem = `the temporary directory ${tmpdir()} has no room for a copy of ${source}`
  return new CordilleraError('DISK_FULL', {
    detail: `${problem}. ${MAKE_ROOM}. TMPDIR can name another disk`,
    cause,
  })
}

async function openCopy(source: string, scratch: string): Promise<Database> {
  for (const name of await readdir(source)) {
    if (DATA_FILE.test(name)) await copyFile(join(source, name), join(scratch, name), constants.COPYFILE_FICLONE)
  }
  await verifyForeignFiles(scratch, source)
  const copy: Database = new CheckedLevel(scratch, {
    createIfMissing: false,
    keyEncoding: 'buffer',
    valueEncoding: 'buffer',
  })
  await copy.open()
  return copy
}

async function* pagesOf(
  db: Database,
  span: ForeignSpan,
  pageBytes: number,
  fail: (cause: unknown) => never,
): ForeignPages {
  const iterator = db.iterator({ highWaterMarkBytes: pageBytes, ...span })
  const next = () => iterator.nextv(PAGE_ENTRIES).catch(fail)
  try {
    for (let page = await next(); page.length > 0; page = await next()) yield page
  } finally {
    await iterator.close()
  }
}

/**
 * Holds the source's lock through an empty database whose lock file is a link to it. Returns
 * undefined if the source cannot be locked at all, such as on a read-only disk or on a file system
 * without locks.
 */
async function tryLock(source: string, scratch: string): Promise<Lock | undefined> {
  const inUse = new CordilleraError('DIRECTORY_IN_USE', { detail: `${source} is open; close it before you import it` })
  if (!(await readdir(source)).includes('LOCK')) return undefined
  if (isOpenInThisProcess(join(source, 'LOCK'))) throw inUse
  if (process.platform === 'win32') {
    // A link needs a privilege there. But LevelDB locks by being the only one to have the file open.
    return open(join(source, 'LOCK')).catch(({ code }) => (code === 'EBUSY' ? Promise.reject(inUse) : undefined))
  }
  try {
    await mkdir(scratch)
    await symlink(join(source, 'LOCK'), join(scratch, 'LOCK'))
    const lock = new CheckedLevel(scratch)
    await lock.open()
    return lock
  } catch (error) {
    if (lockFailureIn(error) === 'held') throw inUse
    return undefined
  }
}
