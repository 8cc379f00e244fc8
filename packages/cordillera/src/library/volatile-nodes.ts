/** Standalone nodes whose writes stay in memory. A plain `open()` loads none of this code. */
import { hasCode } from '@cordillera/base'
import {
  type CacheSizes,
  directoryError,
  MemoryDirectory,
  openReadOnlyDirectory,
  planMemory,
} from '@cordillera/runtime'
import type { Backend } from './backend.js'
import { IN_MEMORY } from './local-nodes.js'
import { embedStandalone, startOnce } from './standalone-node.js'

/**
 * Starts a node that recovers the directory as its owner would, but keeps all writes in memory.
 * Throws `DIRECTORY_IN_USE` if the directory has an owner, or gets one meanwhile.
 */
export async function startReadOnlyNode(path: string, sizes: CacheSizes, verifiesTables = false): Promise<Backend> {
  try {
    return await startReader(path, sizes, verifiesTables)
  } catch (error) {
    if (verifiesTables || !hasCode(error, 'STATE_DAMAGED')) throw error
    // The start may have read a table that it trusted. A check can correct its bits.
    return startReader(path, sizes, true)
  }
}

async function startReader(path: string, sizes: CacheSizes, verifiesTables: boolean): Promise<Backend> {
  const memory = planMemory(sizes)
  const directory = await openReadOnlyDirectory(path, { memory: memory.engine, verifiesTables })
  try {
    const backend = await embedStandalone((clock) => startOnce(directory, clock, { path, memory, isShared: false }))
    if (!directory.lossDetector.isGone()) return backend
    await backend.stop()
    throw directory.lossDetector.goneError()
  } catch (error) {
    // Files that change while they are read look damaged.
    throw directory.lossDetector.isGone() ? await directoryError(path, directory.lossDetector.goneError()) : error
  }
}

/**
 * Creates an empty directory in memory, and returns the function that starts a node in it. Its rows
 * are in memory already, so it takes nothing from the row cache of the process.
 */
export function memoryNodeStarter(memoryMiB: number): () => Promise<Backend> {
  const directory = new MemoryDirectory()
  const plan = { path: IN_MEMORY, memory: planMemory({ memoryMiB }), isShared: false }
  return () => embedStandalone((clock) => startOnce(directory, clock, plan))
}
