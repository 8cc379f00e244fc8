import { constants } from 'node:fs'
import { copyFile, link, mkdir, readdir } from 'node:fs/promises'
import { join } from 'node:path'

/**
 * Copies a damaged state database that nobody has open. LevelDB never changes a finished table, so
 * a link is enough for tables.
 */
export async function copyDatabase(directory: string): Promise<void> {
  const copy = `${directory}.damaged-${new Date().toISOString().replaceAll(/[:.]/g, '-')}`
  await mkdir(copy, { recursive: true })
  for (const entry of await readdir(directory, { withFileTypes: true })) {
    if (!entry.isFile() || entry.name === 'LOCK') continue
    const [source, target] = [join(directory, entry.name), join(copy, entry.name)]
    const copyIt = (): Promise<void> => copyFile(source, target, constants.COPYFILE_FICLONE)
    if (entry.name.endsWith('.ldb')) await link(source, target).catch(copyIt)
    else await copyIt()
  }
}
