import { existsSync } from 'node:fs'
import { rm, rmdir } from 'node:fs/promises'
import { join } from 'node:path'
import { CordilleraError, type NodeId } from '@cordillera/base'
import { IDENTITY_FILE, readIdentity } from '@cordillera/node'
import {
  deleteOwnEntries,
  LOG,
  listSiblingStores,
  RETIRED,
  RETIRING,
  storePath,
} from '../directory/directory-contents.js'
import { FileSystemDisk, makeDirectory } from '../platform/file-system-disk.js'
import { rename } from '../platform/held-by-others.js'

/** A new first node could be given replicas that the other stores of its machine already hold. */
export async function assertFirstStore(path: string): Promise<void> {
  if (existsSync(join(path, IDENTITY_FILE)) || (await listSiblingStores(path)).length === 0) return
  throw new CordilleraError('DIRECTORY_INVALID', {
    detail: `${path} has lost the store of its first process; restore it, or move the whole directory aside and join as a new machine`,
  })
}

/**
 * A store from elsewhere would serve a second cluster at the machine's HTTP address, and a copy of
 * a store would vote twice.
 */
export async function assertStoresMatch(path: string): Promise<void> {
  const indexes = await listSiblingStores(path)
  const first = indexes.length === 0 ? undefined : await tryReadMember(path)
  if (first === undefined) return
  const seen = new Map([[first.nodeId, path]])
  for (const store of indexes.map((index) => storePath(path, index))) {
    const member = await tryReadMember(store)
    if (member === undefined) continue
    if (member.clusterId !== first.clusterId) {
      const detail = `${store} and ${path} belong to different clusters; move ${store} out of the data directory`
      throw new CordilleraError('DIRECTORY_INVALID', { detail })
    }
    if (seen.has(member.nodeId)) {
      const detail = `${store} and ${seen.get(member.nodeId)} both hold node ${member.nodeId}; move the copy out of the data directory`
      throw new CordilleraError('DIRECTORY_INVALID', { detail })
    }
    seen.set(member.nodeId, store)
  }
}

/** If a store cannot be read, its own process reports that. */
async function tryReadMember(store: string): Promise<{ clusterId: string; nodeId: NodeId } | undefined> {
  const identity = await FileSystemDisk.open(store)
    .then(readIdentity)
    .catch(() => undefined)
  if (identity === undefined || !('nodeId' in identity)) return undefined
  return { clusterId: identity.document.clusterId, nodeId: identity.nodeId }
}

/** The mark is durable before the node decommissions itself. */
export async function markRetiring(path: string): Promise<void> {
  // If the node never got as far as creating its log, it would take the mark for a foreign file.
  await makeDirectory(join(path, LOG), 0o750)
  const disk = await FileSystemDisk.open(path)
  await (await disk.open(RETIRING, { create: true })).close()
  await disk.syncDirectory()
}

export function isRetiring(path: string): boolean {
  return existsSync(join(path, RETIRING))
}

/** Allows {@link deleteIfRetired} to delete the store, now or after a crash. */
export function markRetired(path: string): Promise<void> {
  return rename(join(path, RETIRING), join(path, RETIRED))
}

/**
 * Returns true if the store was retired. It deletes in place, because a mount point cannot be
 * renamed. The mark goes last, so that no process ever starts on half a store.
 */
export async function deleteIfRetired(path: string): Promise<boolean> {
  if (!existsSync(join(path, RETIRED))) return false
  const disk = await FileSystemDisk.open(path)
  await disk.syncDirectory()
  await deleteOwnEntries(path, { except: RETIRED })
  await disk.syncDirectory()
  await rm(join(path, RETIRED))
  await rmdir(path).catch(() => {})
  return true
}
