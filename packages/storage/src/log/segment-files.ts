import { Buffer } from 'node:buffer'
import { CordilleraError } from '@cordillera/base'
import { readAroundBadSectors } from '../disk/bad-sectors.js'
import { type Disk, type DiskFile, SECTOR_BYTES } from '../disk/disk.js'
import {
  decodeSyncedSize,
  encodeUnusedMark,
  SEGMENT_HEADER_BYTES,
  segmentSlot,
  tryDecodeSegmentHeader,
} from './segment-format.js'
import { highestSequence } from './segment-walk.js'

export interface SegmentFile {
  readonly slot: number
  readonly file: DiskFile
  readonly bytes: number
  /** From the file's header, or else from its batches. Undefined if neither is readable. */
  readonly sequence: number | undefined
  readonly hasUnusedMark: boolean
  /** The file's synced size. A sync of the blocks beyond it may have failed. */
  readonly syncedBytes: number
  /** The positions of the unreadable pages that have been met so far. They read as zeros. */
  readonly badPages: Set<number>
}

/** Segments are read into memory, so larger files are rejected. */
const FILE_BYTES_MAX = 1024 * 1024 * 1024

export async function openSegmentFiles(disk: Disk, reader: SegmentReader): Promise<SegmentFile[]> {
  const files: SegmentFile[] = []
  for (const name of (await disk.list()).sort()) {
    const slot = segmentSlot(name)
    if (slot === undefined) continue
    const file = await disk.open(name, { create: false, writesThrough: true })
    const bytes = await file.size()
    if (bytes > FILE_BYTES_MAX) {
      throw new CordilleraError('DIRECTORY_INVALID', { detail: `${name} is larger than any log segment` })
    }
    const found = { slot, file, bytes, badPages: new Set<number>() }
    const header = Buffer.alloc(Math.min(bytes, SEGMENT_HEADER_BYTES + SECTOR_BYTES))
    await readStart(found, header)
    const sequence = tryDecodeSegmentHeader(header) ?? highestSequence(await reader.read(found))
    const hasUnusedMark = header.subarray(SEGMENT_HEADER_BYTES).equals(encodeUnusedMark(sequence ?? 0))
    files.push({ ...found, sequence, hasUnusedMark, syncedBytes: decodeSyncedSize(header, bytes) })
  }
  return files
}

type ReadableFile = Pick<SegmentFile, 'file' | 'bytes' | 'badPages'>

async function readStart(file: ReadableFile, target: Buffer): Promise<number> {
  const { length, badPages } = await readAroundBadSectors(file.file, target, 0)
  for (const page of badPages) file.badPages.add(page)
  return length
}

/** Reads entire files into one reused buffer. */
export class SegmentReader {
  #buffer: Buffer = Buffer.alloc(0)

  /** The bytes are valid until the next call. */
  async read(file: ReadableFile): Promise<Buffer> {
    if (this.#buffer.length < file.bytes) this.#buffer = Buffer.allocUnsafeSlow(file.bytes)
    const length = await readStart(file, this.#buffer.subarray(0, file.bytes))
    return this.#buffer.subarray(0, length)
  }
}
