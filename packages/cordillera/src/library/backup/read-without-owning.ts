/**
 * These functions read a data directory, and never become its owner. The application would
 * otherwise start as a sharer, without `getSync` and its own options, or fail to start at all.
 */
import { resolve } from 'node:path'
import { CordilleraError, hasCode, unavailable } from '@cordillera/base'
import { delay, EMBEDDED_MEMORY_MIB, tryReadOwner } from '@cordillera/runtime'
import type { Backend } from '../backend.js'
import { ownOrShare, realPath, requireDatabase, tryShare } from '../local-nodes.js'
import { REDIAL_MS } from '../sharing/ipc-client-transport.js'
import { startReadOnlyNode } from '../volatile-nodes.js'

/** How long to wait for an application that is starting or restarting. */
const OWNER_WAIT_MS = 5_000
/** Each restart of the owner can cost two attempts. One in a crash loop must end the read. */
const ATTEMPTS_MAX = 5

/** The backend stops when this ends, without waiting for calls that an outage holds up. */
type Read<T> = (backend: Backend) => Promise<T>

/** Reads only through the directory's owner, and waits through its restarts. */
export async function readThroughOwner<T>(location: string, read: Read<T>): Promise<T> {
  const path = realPath(resolve(location))
  await requireDatabase(path, location)
  const backend = await tryAwaitOwner(path, Number.POSITIVE_INFINITY)
  if (backend !== undefined) return read(backend).finally(() => backend.stop())
  throw unavailable(`no application shares ${location}. Start the application first, or use --connect for a server`)
}

/**
 * Reads through the owner, or from the files of a closed directory. Repeats `read` if it fails
 * because an owner came or left. A backend with `checkDirectory` reads the files, and `read` must
 * call that before it trusts what it has read.
 */
export async function readWithoutOwning<T>(location: string, read: Read<T>): Promise<T> {
  const path = realPath(resolve(location))
  const start = () => startReadOnlyNode(path, { memoryMiB: EMBEDDED_MEMORY_MIB })
  let hasOwnerCome = false
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    let backend: Backend | undefined
    try {
      await requireDatabase(path, location)
      // The lock of an owner in another container does not show, so only its writes reveal it.
      if (hasOwnerCome) backend = await tryAwaitOwner(path, OWNER_WAIT_MS)
      backend ??= await ownOrShare(path, { sharedWith: 'processes', start }, { waitMs: OWNER_WAIT_MS })
      return await read(backend)
    } catch (error) {
      hasOwnerCome = backend?.checkDirectory?.() !== undefined
      const hasOwnerLeft = hasCode(backend?.failure() ?? error, 'CLOSED')
      if (!(error instanceof CordilleraError) || !(hasOwnerCome || hasOwnerLeft)) throw error
    } finally {
      await backend?.stop()
    }
  }
  const detail = `an application keeps opening and closing ${location}; try again while it stays open or closed`
  throw new CordilleraError('DIRECTORY_IN_USE', { detail })
}

async function tryAwaitOwner(path: string, waitMs: number): Promise<Backend | undefined> {
  for (let waitedMs = 0; waitedMs < OWNER_WAIT_MS; waitedMs += REDIAL_MS) {
    const backend = (await tryReadOwner(path))?.isShared ? await tryShare(path, { waitMs }) : undefined
    if (backend !== undefined) return backend
    await delay(REDIAL_MS)
  }
  return undefined
}
