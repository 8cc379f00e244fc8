import { type Bytes, prefixEnd } from './bytes.js'

/** The keys of locks have the form `keyspace \x00 name \x00 id`. */
export const LOCKS_KEYSPACE = 'cordillera.locks'

/** A key, or a folder: the prefix of several keys. */
export interface TreeItem {
  readonly key: Bytes
  readonly isFolder: boolean
}

export interface Listing {
  readonly items: readonly TreeItem[]
  /** The start of the next listing, or undefined at the end of the folder. */
  readonly next: Bytes | undefined
}

/** Fills several screens. More would be wasted whenever most keys lie in one subfolder. */
export const KEYS_PER_SCAN = 200
/** Each large subfolder costs a scan, and they run in turn, so this bounds the wait. */
const SCANS_MAX = 20

/** A sublevel such as `!users!`, or else everything up to the first `/` or `:`. */
const FOLDER = /^(?:![^!]*!|(?!!)[^/:]*[/:])/

/** Returns the item of the folder `prefix` that is, or contains, the key. */
export function itemOf(keyspace: string, prefix: Bytes, key: Bytes): TreeItem {
  const rest = key.slice(prefix.length)
  const name = keyspace === LOCKS_KEYSPACE ? rest.slice(0, rest.indexOf('\x00') + 1) : FOLDER.exec(rest)?.[0]
  return name ? { key: prefix + name, isFolder: true } : { key, isFolder: false }
}

/**
 * Lists a folder from `start`. Each scan begins after the last folder that was seen, so a folder
 * with a million keys costs one scan. `scan` returns at most {@link KEYS_PER_SCAN} keys.
 */
export async function listFolder(
  { keyspace, prefix, wholeParts, start }: { keyspace: string; prefix: Bytes; wholeParts?: boolean; start: Bytes },
  scan: (start: Bytes, end: Bytes | undefined) => Promise<{ keys: readonly Bytes[]; hasMore: boolean }>,
): Promise<Listing> {
  // No part of a tuple starts with 0xff.
  const end = wholeParts ? `${prefix}\xff` : prefixEnd(prefix)
  const items: TreeItem[] = []
  let next: Bytes | undefined = start
  for (let scans = 0; next !== undefined && items.length < KEYS_PER_SCAN && scans < SCANS_MAX; scans++) {
    const { keys, hasMore } = await scan(next, end)
    for (const key of keys) {
      const item = itemOf(keyspace, prefix, key)
      if (item.key !== items.at(-1)?.key) items.push(item)
    }
    const last = items.at(-1)
    if (!hasMore || last === undefined) return { items, next: undefined }
    next = last.isFolder ? prefixEnd(last.key) : `${last.key}\x00`
    if (end !== undefined && next !== undefined && next >= end) next = undefined
  }
  return { items, next }
}

/** The user's value follows this line. */
const LOCK_HEADER = /^\{"ttlMs":(\d+),"ticket":(\d+),"broken":(true|false)\}\n/

/** A place in the queue of a lock. */
export interface LockQueueEntry {
  readonly keyspace: Bytes
  readonly name: Bytes
  readonly id: Bytes
  /** Orders the queue. */
  readonly token: string | undefined
  readonly ttlMs: number
  readonly isBroken: boolean
  /** The user's value, without the header. */
  readonly value: Bytes
}

/** Reads a place in the queue of a lock. Returns undefined for anything else. */
export function tryReadLock(key: Bytes, value: Bytes, version: string): LockQueueEntry | undefined {
  const [keyspace, name, id] = key.split('\x00')
  const [header, ttlMs, storedToken, broken] = LOCK_HEADER.exec(value) ?? []
  if (keyspace === undefined || name === undefined || id === undefined || header === undefined) return undefined
  // A new entry stores the token 0, which stands for its own version.
  const token = storedToken === '0' ? version : storedToken
  return {
    keyspace,
    name,
    id,
    token,
    ttlMs: Number(ttlMs),
    isBroken: broken === 'true',
    value: value.slice(header.length),
  }
}
