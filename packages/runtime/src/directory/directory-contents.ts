import { existsSync, realpathSync, statSync } from 'node:fs'
import { readdir, rm } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import { IDENTITY_FILE } from '@cordillera/node'
import { makePrivate } from '../platform/private-directory.js'

export const LOG = 'log'
export const STATE = 'state'
/** Holds the files that matter only while the directory is open. */
export const RUN = 'run'
/** Holds the lock against other containers. It precedes all other entries, and marks no store. */
export const OWNER_LOCK = 'owner-lock'
/** Marks a store whose node must decommission itself. */
export const RETIRING = 'retiring'
/** Replaces that mark while the store is being deleted. */
export const RETIRED = 'store-retired'

/** These mark a directory as ours. They go last, so an interrupted deletion can be repeated. */
const DELETED_LAST = [IDENTITY_FILE, RUN, LOG]
const OWN_FILE = /^(?:damage|identity|peers|progress|replicas|reserved-space)(?:\.next)?$/
const OWN = new RegExp(`^(?:log|run|retiring|store-retired|state|state\\.damaged-.*)$|${OWN_FILE.source}`)
const LOG_SEGMENT_PREFIX = 'raft-log-'
const SIBLING_STORE = /^process-([1-9]\d?)$/
/** File systems, desktops and version control put these into otherwise empty directories. */
const HARMLESS = [
  /^(?:lost\+found|\.snapshots?|\.zfs|\.nfs\w+|\.fuse_hidden\w+|a?quota\.(?:user|group)|@eaDir|\.Trash.*)$/,
  /^\.(?:DS_Store|_.*|fseventsd|Spotlight-V100|TemporaryItems|localized|directory)$/,
  /^(?:Thumbs\.db|desktop\.ini|System Volume Information|\$RECYCLE\.BIN)$/i,
  /^(?:\.(?:git)?keep|\.(?:git|docker|npm)ignore|\.nobackup|CACHEDIR\.TAG)$/,
]

export function isOwnEntry(name: string): boolean {
  return OWN.test(name)
}

/** Deletes what one node has created. The directory itself stays, as it may be a mount point. */
export async function deleteOwnEntries(path: string, { except = '' } = {}): Promise<void> {
  const names = (await listEntries(path)).filter((name) => OWN.test(name) && name !== except)
  names.sort((a, b) => DELETED_LAST.indexOf(a) - DELETED_LAST.indexOf(b))
  for (const name of names) await rm(join(path, name), { recursive: true, force: true })
  // NFS cannot remove a folder with open files. It then stays behind empty, which does no harm.
  await rm(join(path, OWNER_LOCK), { recursive: true, force: true }).catch(() => {})
}

/** Closes the node's own subdirectories to other users. A restored backup may have any modes. */
export async function protectOwnDirectories(path: string): Promise<void> {
  const names = (await listEntries(path)).filter((name) => name === LOG || (name.startsWith(STATE) && OWN.test(name)))
  await Promise.all(names.map((name) => makePrivate(join(path, name))))
}

/** The store of a later process. The first process uses the data directory itself. */
export function storePath(path: string, index: number): string {
  return join(path, `process-${index}`)
}

/** The indexes of the later processes that have a store. An empty mount point is not a store. */
export async function listSiblingStores(path: string): Promise<number[]> {
  const indexes: number[] = []
  for (const name of await listEntries(path)) {
    const index = SIBLING_STORE.exec(name)?.[1]
    if (index === undefined) continue
    if ((await listEntries(join(path, name))).some((entry) => OWN.test(entry))) indexes.push(Number(index))
  }
  return indexes.sort((a, b) => a - b)
}

/** On its own, a later process would count as another machine, and could get a second replica. */
export function refuseInnerStore(path: string): void {
  const store = resolve(path)
  const parent = dirname(store)
  if (!SIBLING_STORE.test(basename(store))) return
  if (![IDENTITY_FILE, LOG].every((name) => existsSync(join(parent, name)))) return
  const detail = `${path} is only a part of the data directory ${parent}; use that directory instead`
  throw new CordilleraError('DIRECTORY_INVALID', { detail, details: { path } })
}

/** A single process would serve only a part of the data. */
export async function refuseSiblingStores(path: string): Promise<void> {
  refuseInnerStore(path)
  const last = (await listSiblingStores(path)).at(-1)
  if (last === undefined) return
  const detail = `${path} holds the stores of several processes; run "cordillera start" with --processes ${last + 1}, or with --processes 1 to move all data into one store`
  throw new CordilleraError('DIRECTORY_INVALID', { detail, details: { path } })
}

export function isLevelDb(names: readonly string[]): boolean {
  return names.some((name) => /^MANIFEST-\d+$/.test(name))
}

/** Whether a node has used the directory before, even if its state database is gone. */
export async function holdsDatabase(path: string): Promise<boolean> {
  const names = await listEntries(path)
  return names.includes(STATE) || names.includes(IDENTITY_FILE)
}

/**
 * Throws `DIRECTORY_INVALID` unless the directory is missing, empty or a node's. Once a node has
 * used a directory, other files may be added to it.
 */
export async function refuseForeignContents(path: string): Promise<void> {
  const names = await listEntries(path)
  const has = (name: string): boolean => names.includes(name)
  if ((has(IDENTITY_FILE) && has(RUN)) || has(RETIRED)) return
  const logs = has(LOG) ? await listEntries(join(path, LOG)) : []
  if (logs.some((name) => name.startsWith(LOG_SEGMENT_PREFIX))) return
  // A node creates `log` first. Without an empty one, names like `state` are a coincidence.
  const isBegun = has(LOG) ? logs.every(isHarmless) : has(IDENTITY_FILE) && has(STATE)
  const hasStores = (await listSiblingStores(path)).length > 0
  const isOwn = (name: string): boolean =>
    SIBLING_STORE.test(name) ? isBegun || !hasStores : isBegun && OWN.test(name)
  const foreign = names.filter((name) => !isHarmless(name) && !isOwn(name)).sort()
  if (foreign.length === 0) return
  const examples = foreign.slice(0, 3).join(', ') + (foreign.length > 3 ? ', …' : '')
  const detail = isLevelDb(foreign)
    ? `${path} holds a classic-level (LevelDB) database; copy it into a new directory with "cordillera import ${path} --data NEW_DIR" or importLevel()`
    : `${path} holds other files (${examples}); choose a new or empty directory`
  throw new CordilleraError('DIRECTORY_INVALID', { detail, details: { path } })
}

/**
 * A node changes these files in place. Through a link, as `cp -rs` makes it, it would damage the
 * database that they belong to. A link to a whole folder is fine.
 */
export async function refuseLinkedFiles(path: string): Promise<void> {
  for (const folder of [path, join(path, LOG)]) {
    // A later step reports a folder that cannot be read.
    for (const entry of await readdir(folder, { withFileTypes: true }).catch(() => [])) {
      const isOwnFile = OWN_FILE.test(entry.name) || entry.name.startsWith(LOG_SEGMENT_PREFIX)
      if (!isOwnFile || !entry.isSymbolicLink()) continue
      const detail = `${join(folder, entry.name)} is a symbolic link, so writes could damage another database; copy the directory with "cp -RL", or read it with open(path, { readOnly: true })`
      throw new CordilleraError('DIRECTORY_INVALID', { detail, details: { path } })
    }
  }
}

/** A missing directory has no entries. Other failures throw `DIRECTORY_INVALID`. */
export function listEntries(path: string): Promise<string[]> {
  return readdir(path).catch((cause) => {
    if (cause.code === 'ENOENT') return []
    throw new CordilleraError('DIRECTORY_INVALID', { detail: `${path} cannot be used: ${cause.message}`, cause })
  })
}

function isHarmless(name: string): boolean {
  return name === OWNER_LOCK || HARMLESS.some((pattern) => pattern.test(name))
}

/**
 * If this process is root and the store is another user's, returns that user's id. Root must then
 * create no file, because the user could not open it.
 *
 * A directory without a store counts as its owner's, unless the whole file system is that user's.
 * That is usually the volume of a container, which belongs to a user of the host.
 */
export function userAtRiskFromRoot(path: string): number | undefined {
  if (process.geteuid?.() !== 0) return undefined
  const store = [LOG, STATE].flatMap((name) => statSync(join(path, name), { throwIfNoEntry: false }) ?? [])
  if (store.length > 0) return store.map(({ uid }) => uid).find(Boolean)
  const { uid } = statSync(path)
  return uid === 0 || uid === statSync(mountPointOf(realpathSync(path))).uid ? undefined : uid
}

function mountPointOf(path: string): string {
  const parent = dirname(path)
  return parent === path || statSync(parent).dev !== statSync(path).dev ? path : mountPointOf(parent)
}
