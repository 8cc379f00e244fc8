import { realpathSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import { LevelError } from '../database/level-error.js'
import { DataDirectory } from '../startup/data-directory.js'
import type { Backend } from './backend.js'
import { type BackendHandle, BackendPool } from './backend-pool.js'
import { startStandaloneNode } from './standalone-node.js'

/** Databases at the same location share one node, because only one can lock the directory. */
const nodes = new BackendPool()

/** Like `classic-level`, throws `LEVEL_LOCKED` if another process has the directory open. */
export async function useNode(
  location: string,
  createIfMissing: boolean,
  start: (path: string) => Promise<Backend> = startStandaloneNode,
): Promise<BackendHandle> {
  const path = realPath(resolve(location))
  if (!createIfMissing && !nodes.has(path) && !(await DataDirectory.exists(path))) throw missing(location)
  try {
    return await nodes.use(path, () => start(path))
  } catch (error) {
    if (!(error instanceof CordilleraError) || error.code !== 'DIRECTORY_IN_USE') throw error
    throw new LevelError('LEVEL_LOCKED', error.message, error)
  }
}

export function missing(what: string): LevelError {
  return new LevelError('LEVEL_MISSING', `${what} does not exist (createIfMissing is false)`)
}

/**
 * Resolves symbolic links in a path that may not exist yet. Within a process, LevelDB's lock only
 * compares names, so it would let two nodes write one directory under two names.
 */
function realPath(path: string): string {
  try {
    return realpathSync.native(path)
  } catch {
    return dirname(path) === path ? path : join(realPath(dirname(path)), basename(path))
  }
}
