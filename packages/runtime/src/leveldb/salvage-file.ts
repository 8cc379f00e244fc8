import { Buffer } from 'node:buffer'
import { constants } from 'node:fs'
import { copyFile, open, readFile, writeFile } from 'node:fs/promises'
import { readAroundBadSectors } from '@cordillera/storage'
import { DescriptorHandle } from '../platform/descriptor-handle.js'
import { FileSystemDiskFile } from '../platform/file-system-disk.js'

export interface SalvagedFile {
  /** Has zeros in place of the pages that the disk cannot read. */
  readonly bytes: Buffer
  readonly hasBadSector: boolean
}

/**
 * Reads all that the disk can still read of a file. Throws every error but the EIO of a read. The
 * bytes may be in a buffer from `allocate`, if this Node.js lets `readFile` take one.
 */
export async function salvageFile(path: string, allocate?: (bytes: number) => Buffer): Promise<SalvagedFile> {
  try {
    const reading = allocate ? readFile(path, { buffer: allocate }) : readFile(path)
    return { bytes: await reading, hasBadSector: false }
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EIO') throw error
  }
  const handle = await open(path)
  try {
    const bytes = Buffer.alloc((await handle.stat()).size)
    const { length, badPages } = await readAroundBadSectors(
      new FileSystemDiskFile(new DescriptorHandle(handle)),
      bytes,
      0,
    )
    return { bytes: bytes.subarray(0, length), hasBadSector: badPages.length > 0 }
  } finally {
    await handle.close()
  }
}

/** The copy has zeros in place of the pages that the disk cannot read. */
export function copyReadable(source: string, target: string): Promise<void> {
  return copyFile(source, target, constants.COPYFILE_FICLONE).catch(async (error) => {
    if (error.code !== 'EIO') throw error
    await writeFile(target, (await salvageFile(source)).bytes)
  })
}
