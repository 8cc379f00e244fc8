import type { Buffer } from 'node:buffer'
import { assert, ByteReader, ByteWriter, type Version } from '@cordillera/base'
import type { BackupJobContext } from './backup-job-context.js'
import { configPeriodIn } from './config-log.js'
import { corrupt, FILE_BYTES, FILE_BYTES_MAX, pagesOf, ROWS_BYTES_MAX, type Row, writeRow } from './format.js'
import { type FileProblem, readFile, requireSpace } from './location.js'
import { isWithin, type KeyspacePart, spansOf } from './part.js'

/** All changes after one version and up to another. A large batch makes it take several files. */
export interface BackupLogSegment {
  readonly after: Version
  readonly upTo: Version
  readonly files: readonly LogFile[]
}

export interface LogFile {
  readonly path: string
  readonly after: Version
  readonly upTo: Version
  /** From 1. */
  readonly index: number
  /** Of the compressed file. */
  readonly sha256: string
}

/** The changes of one unbroken watch. */
export interface BackupLog {
  readonly folder: string
  /** Sorted by `after`. A segment that lacks one of its files is left out. */
  readonly segments: readonly BackupLogSegment[]
  /** How far the log was written, so that the loss of its last files shows. 0 if unknown. */
  readonly end: Version
}

const FILE_NAME = /^(\d{1,16})-(\d{1,16})-([1-9]\d?)of([1-9]\d?)-([0-9a-f]{64})\.gz$/
/**
 * An empty file that follows each segment. Its version is in its name and it never changes, so a
 * tool that lists a running log and copies it later gets no end beyond the files that it listed.
 */
const END_NAME = /^(\d{1,16})\.end$/
const NEXT = 'next.partial'

export async function listLog(job: BackupJobContext, folder: string): Promise<BackupLog> {
  // A running `follow` writes the end after the files, so it is read before them.
  let end = 0
  for (const name of await job.files.list(folder)) end = Math.max(end, Number(END_NAME.exec(name)?.[1] ?? 0))
  const groups = new Map<string, { count: number; files: Map<number, LogFile> }>()
  for (const name of await job.files.list(folder)) {
    const [, after, upTo, index, count, sha256] = FILE_NAME.exec(name) ?? []
    if (sha256 === undefined || Number(index) > Number(count) || !Number.isSafeInteger(Number(upTo))) continue
    const group = groups.getOrInsertComputed(`${after}-${upTo}-${count}`, () => ({
      count: Number(count),
      files: new Map(),
    }))
    const file = { path: `${folder}/${name}`, after: Number(after), upTo: Number(upTo), index: Number(index), sha256 }
    group.files.set(file.index, file)
  }
  const whole = [...groups.values()].filter(({ count, files }) => files.size === count)
  const segments = whole.map(({ files }) => {
    const { after, upTo } = files.get(1)!
    return { after, upTo, files: [...files.values()].sort((a, b) => a.index - b.index) }
  })
  return { folder, segments: segments.sort((a, b) => a.after - b.after), end }
}

/** The segments that continue `from` without a hole, and the version that they reach. */
export function unbrokenFrom(
  { segments }: BackupLog,
  from: Version,
): { segments: BackupLogSegment[]; reached: Version } {
  const chain = { segments: [] as BackupLogSegment[], reached: from }
  for (const segment of segments) {
    if (segment.after > chain.reached) break
    if (segment.upTo <= chain.reached) continue
    chain.segments.push(segment)
    chain.reached = segment.upTo
  }
  return chain
}

/** Names each hole between `from` and the version that the log should reach. */
export function holesIn(log: BackupLog, from: Version, wanted: Version): FileProblem[] {
  const holes: FileProblem[] = []
  let reached = from
  for (const { after, upTo } of [...log.segments, { after: wanted, upTo: wanted }]) {
    if (after > reached)
      holes.push({ path: `${log.folder}/${reached}-*.gz`, detail: `it is missing, up to version ${after}` })
    reached = Math.max(reached, upTo)
  }
  return holes
}

/** Yields the changes of a file in order. Throws if anything about the file is wrong. */
export async function* readLogFile(job: BackupJobContext, file: LogFile, part: KeyspacePart): AsyncGenerator<Row[]> {
  const { codec } = job.host
  const compressed = await readFile(job, file.path, FILE_BYTES_MAX)
  if ((await codec.sha256(compressed)) !== file.sha256) throw corrupt('its checksum does not match')
  const reader = new ByteReader(await codec.gunzip(compressed, ROWS_BYTES_MAX))
  const isOwnName = reader.varint() === file.after && reader.varint() === file.upTo && reader.varint() === file.index
  if (!isOwnName) throw corrupt('it was written under another name')
  const spans = spansOf(part)
  let last = file.after + 1
  for (const page of pagesOf(reader.raw(reader.remaining), FILE_BYTES / 16)) {
    for (const row of page) {
      const { key, version } = row
      if (version < last || version > file.upTo) throw corrupt('a change is out of order')
      if (!isWithin(spans, key)) throw corrupt('a key does not belong into it')
      // This throws for a malformed period, so that a log that verifies also restores.
      configPeriodIn(row)
      last = version
    }
    yield page
  }
}

/** Collects changes, and writes them as the next segment of a log. */
export class BackupLogWriter {
  readonly folder: string
  /** The log is durable up to here. */
  upTo: Version
  changes = 0
  readonly #job: BackupJobContext
  readonly #rows = new ByteWriter()
  #full: Buffer[] = []
  #lastAdded: Version = 0

  constructor(job: BackupJobContext, folder: string, upTo: Version) {
    this.#job = job
    this.folder = folder
    this.upTo = upTo
  }

  get isFull(): boolean {
    return this.#full.length > 0 || this.#rows.length >= FILE_BYTES / 2
  }

  add(row: Row): void {
    assert(row.version > this.upTo && row.version >= this.#lastAdded, 'changes enter the log in order')
    this.#lastAdded = row.version
    if (this.#rows.length >= FILE_BYTES) this.#full.push(this.#rows.take())
    writeRow(this.#rows, row)
    this.changes++
  }

  /** All changes up to `upTo` must have been added, and no later ones. */
  async flush(upTo: Version): Promise<void> {
    assert(upTo > this.upTo && upTo >= this.#lastAdded, 'the name of a segment covers its changes')
    const { files, host } = this.#job
    const contents = [...this.#full, this.#rows.take()]
    this.#full = []
    this.changes = 0
    await requireSpace(this.#job, this.folder)
    for (const [i, rows] of contents.entries()) {
      const file = new ByteWriter(32 + rows.length)
        .varint(this.upTo)
        .varint(upTo)
        .varint(i + 1)
      const compressed = await host.codec.gzip(file.raw(rows).view())
      const sha256 = await host.codec.sha256(compressed)
      await this.#publish(`${this.upTo}-${upTo}-${i + 1}of${contents.length}-${sha256}.gz`, compressed)
    }
    await files.syncFolder(this.folder)
    await files.write(`${this.folder}/${upTo}.end`, new Uint8Array())
    await files.syncFolder(this.folder)
    this.upTo = upTo
  }

  async #publish(name: string, bytes: Uint8Array): Promise<void> {
    // Two processes that follow by mistake must not publish each other's bytes.
    const next = `${this.folder}/${this.upTo}-${name}.${NEXT}`
    await this.#job.files.write(next, bytes)
    await this.#job.files.rename(next, `${this.folder}/${name}`)
  }
}

/** Deletes the files with nothing after `version`, also those that a kill left unfinished. */
export async function trimLog(job: BackupJobContext, folder: string, version: Version): Promise<void> {
  for (const name of await job.files.list(folder)) {
    const upTo = FILE_NAME.exec(name)?.[2] ?? END_NAME.exec(name)?.[1]
    const isOld = name.endsWith(NEXT) ? Number.parseInt(name, 10) < version : Number(upTo) <= version
    if (isOld) await job.files.remove(`${folder}/${name}`)
  }
}
