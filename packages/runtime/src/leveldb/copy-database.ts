import { link, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { isFile, makeDirectory } from '../platform/file-system-disk.js'
import { copyReadable } from './salvage-file.js'

/** Backs up a closed database before a repair. Tables are immutable, so hard links suffice. */
export async function copyDatabase(directory: string): Promise<void> {
  const copy = backupPath(directory)
  await makeDirectory(copy)
  for (const entry of await readdir(directory, { withFileTypes: true })) {
    if (!(await isFile(directory, entry)) || entry.name === 'LOCK') continue
    const [source, target] = [join(directory, entry.name), join(copy, entry.name)]
    const copyIt = (): Promise<void> => copyReadable(source, target)
    if (entry.name.endsWith('.ldb')) await link(source, target).catch(copyIt)
    else await copyIt()
  }
}

export function backupPath(directory: string): string {
  return `${directory}.damaged-${new Date().toISOString().replaceAll(/[:.]/g, '-')}`
}
