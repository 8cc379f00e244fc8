import { Buffer } from 'node:buffer'
import type { Disk, DiskFile } from '../disk/disk.js'
import { segmentName, writeSyncedSize } from './segment-format.js'

/** The batches at the end of a segment's file, which start at the offset `at`. */
export interface SegmentTail {
  readonly slot: number
  readonly at: number
  readonly bytes: Buffer
}

const DRAFT = 'raft-log-tail.next'
/** A copy gets this name only once it is durable. The numbers are the slot and the offset. */
const COPY = /^raft-log-tail-(\d{1,9})-(\d{1,10})$/

/**
 * Moves the tail to new blocks, because a sync of its present ones may have failed (decision 0023).
 * Only a truncation frees those blocks. The tail may have been acknowledged, so a copy in another
 * file protects it meanwhile.
 */
export async function renewTail(disk: Disk, file: DiskFile, tail: SegmentTail): Promise<void> {
  await withFile(disk, DRAFT, true, async (draft) => {
    await draft.truncate(0)
    await draft.write([tail.bytes], 0)
    await draft.sync()
  }).catch(async (error: unknown) => {
    // The draft may have taken the last free space, which the next start needs before it gets here.
    await disk.remove(DRAFT).catch(() => {})
    throw error
  })
  await disk.rename(DRAFT, copyName(tail))
  await disk.syncDirectory()
  await restore(disk, file, tail)
}

/** Completes a {@link renewTail} that a crash or an error has interrupted. */
export async function finishRenewal(disk: Disk): Promise<void> {
  const names = await disk.list()
  for (const name of names) {
    if (name === DRAFT) await disk.remove(name)
    const match = COPY.exec(name)
    if (!match) continue
    const tail = { slot: Number(match[1]), at: Number(match[2]), bytes: await withFile(disk, name, false, readAll) }
    // Recovery reports a missing segment as damage.
    if (!names.includes(segmentName(tail.slot))) await removeCopy(disk, tail)
    else await withFile(disk, segmentName(tail.slot), false, (file) => restore(disk, file, tail))
  }
}

async function restore(disk: Disk, file: DiskFile, tail: SegmentTail): Promise<void> {
  await writeSyncedSize(file, tail.at)
  await file.truncate(tail.at)
  await file.write([tail.bytes], tail.at)
  await file.sync()
  await removeCopy(disk, tail)
}

/** If the copy came back after a power failure, restoring it would cut off later batches. */
async function removeCopy(disk: Disk, tail: SegmentTail): Promise<void> {
  await disk.remove(copyName(tail))
  await disk.syncDirectory()
}

function copyName({ slot, at }: SegmentTail): string {
  return `raft-log-tail-${slot}-${at}`
}

async function readAll(file: DiskFile): Promise<Buffer> {
  const bytes = Buffer.alloc(await file.size())
  await file.read(bytes, 0)
  return bytes
}

async function withFile<T>(disk: Disk, name: string, create: boolean, use: (file: DiskFile) => Promise<T>): Promise<T> {
  const file = await disk.open(name, { create })
  try {
    return await use(file)
  } finally {
    await file.close()
  }
}
