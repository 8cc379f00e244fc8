import { realpathSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import { LevelError } from '../database/level-error.js'
import { DataDirectory } from '../startup/data-directory.js'
import { NodesInUse, type UsedNode } from './backend-pool.js'
import { type EmbeddedNode, startEmbeddedNode } from './standalone-node.js'

/**
 * The nodes of this process, by location: databases that are opened on one location share its node, which stops with the
 * last of them. One of a process, because the directory's lock is.
 */
const nodes = new NodesInUse()

/**
 * `start` is for the first user alone. Throws an error with the code LEVEL_LOCKED when another process has the directory, and what
 * the start of a node throws.
 */
export async function useNode(
  location: string,
  createIfMissing: boolean,
  start: (path: string) => Promise<EmbeddedNode> = startEmbeddedNode,
): Promise<UsedNode> {
  const path = realPath(resolve(location))
  if (!createIfMissing && !nodes.has(path) && !(await DataDirectory.exists(path))) throw missing(location)
  try {
    return await nodes.use(path, () => start(path))
  } catch (error) {
    throw lockedOr(error)
  }
}

export function missing(what: string): LevelError {
  return new LevelError('LEVEL_MISSING', `${what} does not exist (createIfMissing is false)`)
}

/** As `classic-level` says it. */
function lockedOr(error: unknown): unknown {
  if (!(error instanceof CordilleraError) || error.code !== 'DIRECTORY_IN_USE') return error
  return new LevelError('LEVEL_LOCKED', error.message, error)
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
