import type { DiskFile } from './disk.js'

/** The system reads files in pages of at least this size, so a bad sector costs a whole page. */
export const PAGE_BYTES = 4_096

export interface SalvagedRead {
  /** Like the result of {@link DiskFile.read}. */
  readonly length: number
  /** The positions of the pages that the disk could not read, in ascending order. */
  readonly badPages: readonly number[]
}

/**
 * Reads like {@link DiskFile.read}, but gives zeros for the pages that fail with EIO, which is how
 * a drive reports a bad sector. A page counts as bad only if a second read fails too. The target
 * must not reach beyond the end of the file.
 */
export async function readAroundBadSectors(
  file: Pick<DiskFile, 'read'>,
  target: Uint8Array,
  position: number,
): Promise<SalvagedRead> {
  const length = await file.read(target, position).catch(ignoreBadSector)
  if (length !== undefined) return { length, badPages: [] }
  const badPages: number[] = []
  for (let page = position - (position % PAGE_BYTES); page < position + target.length; page += PAGE_BYTES) {
    const from = Math.max(page, position)
    const part = target.subarray(from - position, page + PAGE_BYTES - position)
    const read = await file.read(part, from).catch(ignoreBadSector)
    if (read === undefined) {
      part.fill(0)
      badPages.push(page)
    } else if (read < part.length) return { length: from - position + read, badPages }
  }
  return { length: target.length, badPages }
}

function ignoreBadSector(error: NodeJS.ErrnoException): undefined {
  if (error.code !== 'EIO') throw error
}
