import { CordilleraError } from '@cordillera/base'
import { type Disk, readAroundBadSectors } from '@cordillera/storage'

/** Far above any valid file. It only keeps a damaged size from exhausting the memory. */
const BYTES_MAX = 64 << 20

/**
 * Returns undefined if the file is missing. Throws `CORRUPT` if it is too large or truncated, or if
 * it has a bad sector.
 */
export async function readSmallFile(disk: Disk, name: string): Promise<Uint8Array | undefined> {
  const file = await disk.open(name, { create: false }).catch((error) => {
    if (error.code !== 'ENOENT') throw error
  })
  if (file === undefined) return undefined
  try {
    const size = await file.size()
    if (size > BYTES_MAX) throw new CordilleraError('CORRUPT', { detail: 'it is too large' })
    const bytes = new Uint8Array(size)
    const { length, badPages } = await readAroundBadSectors(file, bytes, 0)
    if (badPages.length > 0)
      throw new CordilleraError('CORRUPT', { detail: 'it has a sector that the disk cannot read' })
    if (length !== size) throw new CordilleraError('CORRUPT', { detail: 'it is truncated' })
    return bytes
  } finally {
    await file.close()
  }
}

/** Replaces a file atomically and durably. Calls for the same file must not overlap. */
export async function replaceSmallFile(disk: Disk, name: string, bytes: Uint8Array): Promise<void> {
  const next = `${name}.next`
  const file = await disk.open(next, { create: true })
  try {
    await file.truncate(0)
    await file.write([bytes], 0)
    await file.sync()
  } finally {
    await file.close()
  }
  await disk.rename(next, name)
  await disk.syncDirectory()
}

/** Removes a file durably. It may be missing. */
export async function removeSmallFile(disk: Disk, name: string): Promise<void> {
  if ((await disk.list()).includes(name)) await disk.remove(name)
  await disk.syncDirectory()
}
