import { Buffer } from 'node:buffer'
import { webcrypto } from 'node:crypto'
import { constants } from 'node:fs'
import { type FileHandle, link, open, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { promisify } from 'node:util'
import * as zlib from 'node:zlib'
import type { BackupCodec, BackupFiles, BackupHost, ScratchMap } from '@cordillera/backup'
import { CordilleraError, MAKE_ROOM } from '@cordillera/base'
import {
  CheckedLevel,
  createTemporaryFolder,
  lackOfSpaceIn,
  makeDirectory,
  measureVolume,
  messageOf,
  PauseAwareClock,
  readOpenFilesMax,
  rename,
  syncDirectory,
  syncFile,
  systemRandom,
  type TemporaryFolder,
} from '@cordillera/runtime'

const { O_CREAT, O_NOFOLLOW = 0, O_NONBLOCK = 0, O_RDONLY, O_TRUNC, O_WRONLY } = constants
/** Each step frees its thread, which the database may need for its own reads and syncs. */
const ZLIB_STEP = { chunkSize: 64 << 10 }
/** Enough for gzip to find repeats. All samples together are tiny beside a file of 8 MiB. */
const SAMPLE_BYTES = 8 << 10
/** A file may hold several kinds of values, so its start alone could mislead. */
const SAMPLES = 4
/** The share of the file descriptors that a restore may hold. The database needs the rest. */
const HELD_FILES_FRACTION = 1 / 5

/** The real disk. Its clock keeps the process alive while a job waits. */
export function nodeHost(): BackupHost {
  const held = new Map<string, FileHandle>()
  const read: BackupFiles['read'] = async (path, bytesMax) => {
    if (held.has(path)) return readWhole(held.get(path)!, bytesMax)
    const file = await openToRead(path).catch(ifMissing(undefined))
    return file && readWhole(file, bytesMax).finally(() => file.close())
  }
  const holdOpen: BackupHost['holdOpen'] = async (paths) => {
    for (const path of paths.slice(0, readOpenFilesMax() * HELD_FILES_FRACTION)) {
      // A later read reports what is wrong with the file.
      const file = await openToRead(path).catch(() => undefined)
      if (file !== undefined) held.set(path, file)
    }
    return async () => {
      await Promise.allSettled([...held.values()].map((file) => file.close()))
      held.clear()
    }
  }
  const files = withCodedErrors({ ...plainFiles, read })
  return { clock: new PauseAwareClock(), random: systemRandom(), files, codec, openScratch, holdOpen }
}

/** A link or a pipe in a crafted backup must not be followed or waited for. */
function openToRead(path: string): Promise<FileHandle> {
  return open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK).catch((cause) => {
    if (cause.code !== 'ELOOP') throw cause
    const detail = 'it is a symbolic link, which a backup must not contain; copy the backup with "cp -RL"'
    throw new CordilleraError('CONFIG_INVALID', { detail, cause })
  })
}

async function readWhole(file: FileHandle, bytesMax: number): Promise<Buffer> {
  const stats = await file.stat()
  if (!stats.isFile()) throw new CordilleraError('CORRUPT', { detail: 'it is not a regular file' })
  if (stats.size > bytesMax) throw new CordilleraError('CORRUPT', { detail: 'it is too large' })
  const bytes = Buffer.allocUnsafeSlow(stats.size)
  let length = 0
  for (;;) {
    const { bytesRead } = await file.read(bytes, length, bytes.length - length, length)
    length += bytesRead
    if (bytesRead === 0 || length === bytes.length) return bytes.subarray(0, length)
  }
}

const plainFiles: Omit<BackupFiles, 'read'> = {
  list: (folder) => readdir(folder).catch(ifMissing([])),

  async write(path, bytes) {
    const file = await open(path, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW, 0o600)
    try {
      await file.writeFile(bytes)
      await syncFile(file)
    } finally {
      await file.close()
    }
  },

  tryLink: (from, to) =>
    link(from, to).then(
      () => true,
      () => false,
    ),

  makeFolder: makeDirectory,
  rename,
  remove: (path) => rm(path, { recursive: true, force: true }),
  syncFolder: syncDirectory,
  measureVolume,
}

function withCodedErrors(files: BackupFiles): BackupFiles {
  return Object.fromEntries(
    Object.entries(files).map(([name, call]) => [
      name,
      (path: string, ...rest: unknown[]) => call(path, ...rest).catch(failAt(path)),
    ]),
  ) as unknown as BackupFiles
}

const [gzip, gunzip] = [promisify(zlib.gzip), promisify(zlib.gunzip)]

const codec: BackupCodec = {
  async gzip(bytes) {
    // Compressing encrypted or compressed values would cost more than the scan, and save nothing.
    const starts = Array.from({ length: SAMPLES }, (_, i) => Math.floor((i * bytes.length) / SAMPLES))
    const sample = Buffer.concat(starts.map((start) => bytes.subarray(start, start + SAMPLE_BYTES)))
    const level = (await gzip(sample, { level: 1 })).length > 0.9 * sample.length ? 0 : 1
    return gzip(bytes, { level, ...ZLIB_STEP })
  },
  gunzip: (bytes, maxOutputLength) => gunzip(bytes, { maxOutputLength, ...ZLIB_STEP }),
  sha256: async (bytes) =>
    Buffer.from(await webcrypto.subtle.digest('SHA-256', bytes as Buffer<ArrayBuffer>)).toString('hex'),
}

export function makeTemporaryFolder(): Promise<TemporaryFolder> {
  return createTemporaryFolder('restore').catch(failAt(`${tmpdir()} (TMPDIR)`))
}

async function openScratch(): Promise<ScratchMap> {
  const { path: folder, remove } = await makeTemporaryFolder()
  const fail = failAt(`${folder} (TMPDIR)`)
  const db = new CheckedLevel<Buffer, Uint8Array>(folder, { keyEncoding: 'buffer', valueEncoding: 'view' })
  const bytesOf = (key: string): Buffer => Buffer.from(key, 'latin1')
  return {
    write: (entries) =>
      db.batch(entries.map(([key, value]) => ({ type: 'put', key: bytesOf(key), value }))).catch(fail),
    async *read({ start, end }, pageBytes) {
      const values = db.values({ gte: bytesOf(start), lt: bytesOf(end), highWaterMarkBytes: pageBytes })
      const next = () => values.nextv(1_000).catch(fail)
      try {
        for (let page = await next(); page.length > 0; page = await next()) yield page
      } finally {
        await values.close()
      }
    },
    close: () => db.close().finally(remove),
  }
}

function ifMissing<T>(fallback: T): (error: NodeJS.ErrnoException) => T {
  return (error) => {
    if (error.code !== 'ENOENT') throw error
    return fallback
  }
}

const UNUSABLE = [
  'EACCES',
  'EEXIST',
  'EISDIR',
  'ELOOP',
  'ENAMETOOLONG',
  'ENOENT',
  'ENOTDIR',
  'EPERM',
  'EROFS',
  'ERR_INVALID_ARG_VALUE',
]

function failAt(path: string): (cause: NodeJS.ErrnoException) => never {
  return (cause) => {
    if (cause instanceof CordilleraError) throw cause
    const detail = `cannot use ${path}: ${messageOf(cause)}`
    if (lackOfSpaceIn(cause))
      throw new CordilleraError('DISK_FULL', { detail: `${detail}. ${MAKE_ROOM}`, details: { path }, cause })
    throw new CordilleraError(UNUSABLE.includes(cause.code ?? '') ? 'CONFIG_INVALID' : 'DISK_FAILED', { detail, cause })
  }
}
