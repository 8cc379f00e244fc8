import { Buffer } from 'node:buffer'
import {
  asBuffer,
  assert,
  badRequest,
  CordilleraError,
  ignoreMismatch,
  type Key,
  keyToText,
  NO_BYTES,
  prefixEnd,
  unpooledCopy,
  type Version,
} from '@cordillera/base'
import { expiryOf, locksPrefix, type ScanEntry, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import type { CoordinationStore } from './coordination-store.js'
import { LOCK_NAME_BYTES_MAX, LOCK_VALUE_BYTES_MAX, WAITERS_MAX } from './limits.js'

/**
 * The holder or a waiter in the queue of a lock. Its key is the queue's prefix and an id. Its value
 * is a header, such as `{"ttlMs":15000,"ticket":17,"broken":false}`, a line feed, and the user's
 * value. The header's `ticket` is the token.
 *
 * Every change of an entry has `ifVersion`, so nobody can revive one that has ended.
 */
export interface LockEntry {
  readonly key: Key
  readonly version: Version
  /** The version that created the entry. It orders the queue, and is the fencing token. */
  readonly token: Version
  readonly ttlMs: number
  /** The timestamp at which the entry ends. */
  readonly until: Version
  /** A broken entry has no holder, but blocks the queue until it ends. */
  readonly isBroken: boolean
  readonly value: Uint8Array
}

/** All entries of a lock at the snapshot `at`, by token. */
export interface LockQueue {
  readonly at: Version
  readonly entries: readonly LockEntry[]
}

const HEADER = /^\{"ttlMs":(\d{1,7}),"ticket":(\d{1,16}),"broken":(true|false)\}\n/
/** The longest match of {@link HEADER} fits. */
const HEADER_BYTES_MAX = 64

/** The stored prefix of the lock's entries. Throws BAD_REQUEST. */
export function queuePrefix(keyspace: string, name: Key): Key {
  if (name !== '' && name.length <= LOCK_NAME_BYTES_MAX && !name.includes('\x00'))
    return `${locksPrefix(keyspace)}${name}\x00`
  throw badRequest(`the name of a lock must have 1 to ${LOCK_NAME_BYTES_MAX} bytes, and none of them may be zero`)
}

export function idOf({ key }: Pick<LockEntry, 'key'>): string {
  const id = key.slice(key.lastIndexOf('\x00') + 1)
  return keyToText(id) ?? id
}

/** Returns undefined for anything else that was written to the keyspace of locks. */
export function tryDecodeEntry({ key, value, expiresAt }: Omit<ScanEntry, 'version'>): LockEntry | undefined {
  const header = HEADER.exec(asBuffer(value).toString('latin1', 0, HEADER_BYTES_MAX))
  if (header === null || expiresAt === undefined) return undefined
  if (value.length - header[0].length > LOCK_VALUE_BYTES_MAX) return undefined
  const ttlMs = Number(header[1])
  // The existing entries of a watch come without their versions.
  const version = expiresAt - ttlMs * TIMESTAMPS_PER_MS
  // A put does not know its own version, so a new entry stores the token 0.
  const token = Number(header[2]) || version
  if (token > version) return undefined
  // A view would keep a whole page in memory while its reader waits.
  const rest = value.length === header[0].length ? NO_BYTES : unpooledCopy(value.subarray(header[0].length))
  return { key, version, token, ttlMs, until: expiresAt, isBroken: header[3] === 'true', value: rest }
}

function encodeEntry({ ttlMs, token, isBroken, value }: Omit<LockEntry, 'key' | 'version' | 'until'>): Uint8Array {
  if (value.length > LOCK_VALUE_BYTES_MAX) {
    const detail = `the value of a lock has ${value.length} bytes; the limit is ${LOCK_VALUE_BYTES_MAX}`
    throw new CordilleraError('VALUE_TOO_LARGE', { detail })
  }
  return Buffer.concat([Buffer.from(`${JSON.stringify({ ttlMs, ticket: token, broken: isBroken })}\n`), value])
}

export function byToken(a: LockEntry, b: LockEntry): number {
  return a.token - b.token
}

export function holderOf(first: LockEntry | undefined): LockEntry | undefined {
  return first?.isBroken ? undefined : first
}

export async function readEntry(store: CoordinationStore, key: Key): Promise<LockEntry | undefined> {
  const { found } = await store.get(key)
  return found && tryDecodeStored(found)
}

/** A copy of an entry has another version than its header implies, and nobody could change it. */
function tryDecodeStored(stored: ScanEntry): LockEntry | undefined {
  const entry = tryDecodeEntry(stored)
  return entry?.version === stored.version ? entry : undefined
}

export interface EntriesPage {
  /** The version at which the entries were read. */
  readonly at: Version
  readonly entries: LockEntry[]
  /** True if further keys may follow. */
  readonly more: boolean
}

/** Reads the entries under a stored prefix in key order, and stops after `keysMax` keys. */
export function readEntries(
  store: CoordinationStore,
  prefix: Key,
  keysMax = Number.POSITIVE_INFINITY,
): Promise<EntriesPage> {
  return store.scan(prefix, prefixEnd(prefix)!, keysMax, tryDecodeStored)
}

export async function readQueue(store: CoordinationStore, prefix: Key): Promise<LockQueue> {
  const { at, entries } = await readEntries(store, prefix)
  return { at, entries: entries.sort(byToken) }
}

/** Joins the queue. Returns undefined if the key already has an entry. */
export async function createEntry(
  store: CoordinationStore,
  { key, ttlMs, value }: Pick<LockEntry, 'key' | 'ttlMs' | 'value'>,
): Promise<LockEntry | undefined> {
  const stored = encodeEntry({ ttlMs, token: 0, isBroken: false, value })
  const version = await store.put(key, stored, { ifVersion: 0, ttlMs }).catch(ignoreMismatch)
  if (version === undefined) return undefined
  return { key, version, token: version, ttlMs, until: expiryOf(version, ttlMs), isBroken: false, value }
}

/**
 * Renews an entry with its own time to live, so that its end never goes back. It may get a new
 * value. Returns undefined if the entry has ended or was broken.
 */
export function renewEntry(
  store: CoordinationStore,
  known: LockEntry,
  value?: Uint8Array,
): Promise<LockEntry | undefined> {
  return changeOwn(store, known, async (entry) => {
    if (entry.version === entry.token || value !== undefined)
      return rewrite(store, { ...entry, value: value ?? entry.value })
    return writtenAt(entry, await store.touch(entry.key, entry.ttlMs, entry.version))
  })
}

/** Leaves the queue. It never removes a later entry with the same key. */
export async function removeEntry(store: CoordinationStore, known: LockEntry): Promise<void> {
  await changeOwn(store, known, ({ key, version }) => store.delete(key, version))
}

/**
 * Takes a lock from its holder, and returns the broken entry, or undefined if the lock is free.
 * The holder may still write until its last renewal ends. The broken entry follows that renewal
 * and has the same time to live, so it ends later.
 */
export async function breakLock(store: CoordinationStore, prefix: Key): Promise<LockEntry | undefined> {
  const [first] = (await readQueue(store, prefix)).entries
  if (first === undefined || first.isBroken) return first
  const broken = await changeOwn(store, first, (entry) => rewrite(store, { ...entry, isBroken: true }))
  if (broken !== undefined) return broken
  // The holder has left, or another caller has broken it. The next holder was not meant.
  const found = await readEntry(store, first.key)
  return found?.token === first.token ? found : undefined
}

async function rewrite(store: CoordinationStore, entry: LockEntry): Promise<LockEntry> {
  const guard = { ifVersion: entry.version, ttlMs: entry.ttlMs }
  return writtenAt(entry, await store.put(entry.key, encodeEntry(entry), guard))
}

function writtenAt(entry: LockEntry, version: Version): LockEntry {
  const until = expiryOf(version, entry.ttlMs)
  // Writes with the old end as their fence may be in flight, so the entry must not end sooner.
  assert(until > entry.until, 'the end of an entry only rises')
  return { ...entry, version, until }
}

/** A mismatch may come from an own write whose answer was lost. Only the token can tell. */
async function changeOwn<Result>(
  store: CoordinationStore,
  known: LockEntry,
  change: (entry: LockEntry) => Promise<Result>,
): Promise<Result | undefined> {
  let entry: LockEntry | undefined = known
  while (entry?.token === known.token && !entry.isBroken) {
    const result = await change(entry).catch(ignoreMismatch)
    if (result !== undefined) return result
    entry = await readEntry(store, known.key)
  }
  return undefined
}

/** `details.holder` is missing while a broken entry blocks the queue. */
export function lockHeld(first: LockEntry | undefined, details: object = {}): CordilleraError {
  const holder = holderOf(first)
  if (holder === undefined)
    return new CordilleraError('LOCK_HELD', { detail: 'the lock is not free yet; ask again', details: { ...details } })
  return new CordilleraError('LOCK_HELD', {
    detail: `the lock is held by ${idOf(holder)}; wait longer, or ask again`,
    details: { holder: { id: idOf(holder), token: holder.token }, ...details },
  })
}

export function lockLost(reason: string): CordilleraError {
  return new CordilleraError('LOCK_LOST', { detail: `the lock ${reason}` })
}

export function tooManyWaiters(): CordilleraError {
  return new CordilleraError('OVERLOADED', {
    detail: `${WAITERS_MAX} clients already wait for this lock; try again later`,
  })
}

export function lockUnanswered(): CordilleraError {
  return new CordilleraError('UNAVAILABLE', { detail: 'the database did not say in time who holds the lock' })
}
