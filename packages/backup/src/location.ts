import type { Buffer } from 'node:buffer'
import { crc32 } from 'node:zlib'
import { CordilleraError, mebibytes, nextTurn } from '@cordillera/base'
import type { BackupJobContext } from './backup-job-context.js'
import {
  bytesOf,
  type Chunk,
  corrupt,
  decodeManifest,
  FILE_BYTES_MAX,
  MANIFEST,
  MANIFEST_BYTES_MAX,
  type Manifest,
  pagesOf,
} from './format.js'

/** A file that is missing, unreadable or not what was written. */
export interface FileProblem {
  readonly path: string
  readonly detail: string
}

/** The database may be on the same disk, so a backup leaves twice its default reserve. */
const LEFT_FREE = { bytesMax: 512 << 20, fraction: 1 / 8 }
/** Keeps the message readable. The error's details list all files. */
const NAMED_PROBLEMS_MAX = 10
/** Bounds the rows that exist as objects at once, as the pages of a job do. */
const CHECK_PAGE_BYTES = 256 << 10

export function isProblem(outcome: unknown): outcome is FileProblem {
  return typeof outcome === 'object' && outcome !== null && 'detail' in outcome
}

/** Turns any failure of `read` into a problem of that file, unless the whole job has failed. */
export async function tryFile<T>(
  job: BackupJobContext,
  path: string,
  read: (path: string) => Promise<T>,
): Promise<T | FileProblem> {
  try {
    return await read(path)
  } catch (error) {
    job.check()
    return { path, detail: (error as Error).message }
  }
}

export function damaged(problems: readonly FileProblem[], remedy: string): CordilleraError {
  const named = problems.slice(0, NAMED_PROBLEMS_MAX).map(({ path, detail }) => `${path}: ${detail}`)
  if (problems.length > named.length) named.push(`and ${problems.length - named.length} more files`)
  const details = { files: problems.map(({ path }) => path) }
  return new CordilleraError('CORRUPT', { detail: `${named.join('; ')}. ${remedy}`, details })
}

export async function readFile(job: BackupJobContext, path: string, bytesMax: number): Promise<Buffer> {
  const bytes = await job.files.read(path, bytesMax)
  if (bytes === undefined) throw corrupt('it is missing')
  return bytes
}

export function tryReadManifest(job: BackupJobContext, folder: string): Promise<Manifest | FileProblem> {
  return tryFile(job, `${folder}/${MANIFEST}`, async (path) =>
    decodeManifest(await readFile(job, path, MANIFEST_BYTES_MAX)),
  )
}

export function chunkPath(folder: string, { sha256 }: Pick<Chunk, 'sha256'>): string {
  return `${folder}/${sha256}.gz`
}

/** Returns the compressed bytes. Throws if they are not those that were written. */
export async function readChunkFile(job: BackupJobContext, folder: string, chunk: Chunk): Promise<Buffer> {
  const compressed = await readFile(job, chunkPath(folder, chunk), FILE_BYTES_MAX)
  if (crc32(compressed) !== chunk.crc32) throw corrupt('its checksum does not match')
  return compressed
}

/** Returns the rows that the manifest names. */
export async function readChunk(job: BackupJobContext, folder: string, chunk: Chunk): Promise<Buffer> {
  const { codec } = job.host
  const rows = await codec.gunzip(await readChunkFile(job, folder, chunk), chunk.rowsBytes)
  if (rows.length === chunk.rowsBytes && (await codec.sha256(rows)) === chunk.sha256) return rows
  throw corrupt('its rows do not match the manifest')
}

/** Also checks each row, because anybody can give a crafted file the right checksums. */
export function checkChunk(
  job: BackupJobContext,
  folder: string,
  { to }: Manifest,
  chunk: Chunk,
): Promise<FileProblem | undefined> {
  return tryFile(job, chunkPath(folder, chunk), async () => {
    let last = ''
    let entries = 0
    let bytes = 0
    for (const page of pagesOf(await readChunk(job, folder, chunk), CHECK_PAGE_BYTES)) {
      for (const row of page) {
        const { key } = row
        if (key <= last || key < chunk.start || key >= chunk.end) throw corrupt('a key is out of order')
        if (row.value === undefined || row.version > to) throw corrupt('a row is not valid')
        last = key
        bytes += bytesOf(row)
      }
      entries += page.length
      await nextTurn(job.host.clock)
    }
    if (entries !== chunk.entries || bytes !== chunk.bytes) throw corrupt('its rows do not match the manifest')
    return undefined
  })
}

export async function requireSpace(job: BackupJobContext, folder: string): Promise<void> {
  const { sizeBytes, freeBytes } = await job.files.measureVolume(folder)
  const leftBytes = Math.min(LEFT_FREE.bytesMax, sizeBytes * LEFT_FREE.fraction)
  if (freeBytes >= leftBytes) return
  const detail = `${folder} has only ${mebibytes(freeBytes)} free, and a backup leaves ${mebibytes(leftBytes)}. Free some space, or choose another disk`
  throw new CordilleraError('DISK_FULL', { detail, details: { path: folder } })
}

/** The folder loses its name first, so that a kill cannot leave half a backup. */
export async function deleteFolder(job: BackupJobContext, location: string, name: string): Promise<void> {
  const doomed = `${location}/${name.replace(/\.\w+$/, '')}.deleting`
  try {
    if (!name.endsWith('.deleting')) await job.files.rename(`${location}/${name}`, doomed)
  } catch (error) {
    // Another process may have been faster.
    if ((await job.files.list(location)).includes(name)) throw error
  }
  await job.files.syncFolder(location)
  await job.files.remove(doomed)
}
