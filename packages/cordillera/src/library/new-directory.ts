import { lstat } from 'node:fs/promises'
import { dirname } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import { rename, syncDirectory } from '@cordillera/runtime'
import { destroy } from './maintenance.js'

/** A link to a missing directory exists too, and a rename could not replace it. */
export async function pathExists(path: string): Promise<boolean> {
  return (await lstat(path).catch(() => undefined)) !== undefined
}

/** Lets `fill` create and close a database under another name, so that `to` is whole or absent. */
export async function fillNewDirectory<Result>(
  to: string,
  suffix: 'importing' | 'restoring',
  fill: (staging: string) => Promise<Result>,
): Promise<Result> {
  const staging = `${to}.${suffix}`
  await destroy(staging)
  try {
    const result = await fill(staging)
    await rename(staging, to).catch(async (cause) => {
      const problem = (await pathExists(to)) ? 'was created during the copy' : `cannot be created (${cause.code})`
      throw new CordilleraError('CONFLICT', { detail: `${to} ${problem}; try again`, cause })
    })
    await syncDirectory(dirname(to))
    return result
  } catch (error) {
    await destroy(staging).catch(() => {})
    throw error
  }
}
