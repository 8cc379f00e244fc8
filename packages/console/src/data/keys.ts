import type { Keyspaces, ScanAnswer } from '@cordillera/api'
import { CONSOLE_TIMEOUT_MS } from '@cordillera/base'
import { useQuery } from '@tanstack/react-query'
import { useEffect, useState } from 'react'
import { type Bytes, fromArray, fromBase64url, toArray, toBase64url } from '../model/bytes.js'
import { KEYS_PER_SCAN, type Listing, listFolder } from '../model/key-tree.js'
import { grantedPrefixes, mayReadKeys } from '../model/rights.js'
import { DEFAULT_KEYSPACE, type Keyspace, sortKeyspaces, storedKey } from '../model/spans.js'
import { isHidden, isPaused, withParams } from './browser.js'
import { ApiRequestError, getJson, type RequestOptions, send } from './http.js'
import { queryClient, useMe } from './queries.js'

export interface Entry {
  /** The `ETag` without its quotes. */
  readonly version: string
  /** In milliseconds since 1970. */
  readonly expiresAt: number | undefined
  readonly size: number
  /** Undefined if the value is large and was not asked for. */
  readonly value: Bytes | undefined
}

/** A value can have 12 MiB, and browsing must not download that much at each click. */
const UNASKED_BYTES_MAX = 1 << 20
/** Enough for the largest value at 1 Mbit/s. */
const LARGE_VALUE_TIMEOUT_MS = 120_000
/** A busy prefix changes far more often than anyone can read, and each refresh costs a scan. */
const LIVE_REFRESH_MS = 1_000

/** Keys travel as base64url, because a browser would normalize `..` in a path. */
const paramsOf = ({ name, hashed }: Keyspace) => ({ keyspace: name, hashed, encoding: 'base64url' })
const pathOf = (key: Bytes): string => `/v1/kv/${toBase64url(key)}`

/** The address of the key browser. */
export function keysHref({ name, hashed }: Keyspace, shown: { prefix?: Bytes; key?: Bytes; from?: Bytes } = {}) {
  const encoded = Object.entries(shown).map(([param, bytes]) => [param, toBase64url(bytes)])
  return withParams('#/keys', { keyspace: name, hashed, ...Object.fromEntries(encoded) })
}

/** An address drops empty parameters, so the empty key is written as bare padding. */
export const keyParam = (key: Bytes): string => toBase64url(key) || '='

/** Reads a key from an address. A missing or damaged one counts as the empty key. */
export function bytesParam(params: URLSearchParams, name: string): Bytes {
  try {
    return fromBase64url(params.get(name) ?? '')
  } catch {
    return ''
  }
}

/** The keyspaces that the user may read. The default one and granted ones may still be empty. */
export function useKeyspaces(): { keyspaces: Keyspace[]; isLoading: boolean; error: Error | null } {
  const me = useMe()
  const { data, error, isFetching } = useQuery({
    queryKey: ['keyspaces'],
    queryFn: () => getJson<Keyspaces>('/v1/keyspaces'),
    enabled: mayReadKeys(me),
    refetchOnWindowFocus: false,
  })
  const granted = me.grants.map(({ keyspace }) => ({ name: keyspace, hashed: false }))
  const known = sortKeyspaces([...(data?.keyspaces ?? []), ...granted, DEFAULT_KEYSPACE])
  const keyspaces = known.filter(({ name }) => grantedPrefixes(me, 'read', name).length > 0)
  return { keyspaces, isLoading: isFetching, error }
}

/** Resolves to undefined if no key has the prefix. */
export async function readFirstKey(keyspace: Keyspace, prefix: Bytes, wholeParts: boolean): Promise<Bytes | undefined> {
  const page = { limit: 1, values: 'false', resumable: 'false' }
  const params = { ...paramsOf(keyspace), prefix: toBase64url(prefix), wholeParts, ...page }
  const [entry] = (await getJson<ScanAnswer>('/v1/kv', params)).entries
  return entry && fromBase64url(entry.key)
}

/** Reads a key again, if it is on the screen. */
export function reloadEntry(keyspace: Keyspace, key: Bytes): void {
  void queryClient.invalidateQueries({ queryKey: ['keys', keyspace, 'entry', key] })
}

export function listKeys(keyspace: Keyspace, prefix: Bytes, wholeParts: boolean, from: Bytes): Promise<Listing> {
  return listFolder({ keyspace: keyspace.name, prefix, wholeParts, start: from }, async (start, end) => {
    const span = { start: toBase64url(start), end: end && toBase64url(end) }
    // A cursor would hold the safe point, which slows all writes.
    const page = { limit: KEYS_PER_SCAN, values: 'false', resumable: 'false' }
    const params = { ...paramsOf(keyspace), ...span, ...page }
    const { entries, more } = await getJson<{ entries: { key: string }[]; more?: boolean }>('/v1/kv', params)
    return { keys: entries.map(({ key }) => fromBase64url(key)), hasMore: more === true }
  })
}

/** Resolves to null if the key does not exist. */
export async function readEntry(keyspace: Keyspace, key: Bytes, wantsLarge: boolean): Promise<Entry | null> {
  if (key === '') return readEmptyKey(keyspace)
  try {
    const longTimeout = wantsLarge && { signal: AbortSignal.timeout(LARGE_VALUE_TIMEOUT_MS) }
    const response = await send(pathOf(key), { params: paramsOf(keyspace), ...longTimeout })
    const { headers } = response
    const length = Number(headers.get('Content-Length'))
    const isSkipped = length > UNASKED_BYTES_MAX && !wantsLarge
    if (isSkipped) await response.body?.cancel()
    const value = isSkipped ? undefined : fromArray(new Uint8Array(await response.arrayBuffer()))
    const expiresAt = Number(headers.get('Expires-At')) || undefined
    return { version: `${headers.get('ETag')}`.replace(/\D/g, ''), expiresAt, size: value?.length ?? length, value }
  } catch (error) {
    if (error instanceof ApiRequestError && error.code === 'KEY_NOT_FOUND') return null
    throw error
  }
}

/** The library can write the empty key. It has no path in the HTTP API, but a scan finds it. */
async function readEmptyKey(keyspace: Keyspace): Promise<Entry | null> {
  const params = { ...paramsOf(keyspace), end: toBase64url('\x00'), limit: 1, resumable: 'false' }
  const [entry] = (await getJson<ScanAnswer>('/v1/kv', params)).entries
  if (entry === undefined) return null
  const value = fromBase64url(entry.value!)
  return { version: `${entry.version}`, expiresAt: entry.expiresAt, size: value.length, value }
}

/** A write was refused, because the key no longer is as the user saw it. */
export class KeyConflictError extends ApiRequestError {
  readonly storedKey: Bytes
  /** The entry after the other write. It is null if the key no longer exists. */
  readonly current: Entry | null

  constructor({ code, status }: ApiRequestError, storedKey: Bytes, current: Entry | null, wasExpected: boolean) {
    const change = wasExpected ? 'another write changed the key after you loaded it' : 'the key exists already'
    const cause = current === null ? 'the key has expired, or another write has deleted it' : change
    super({ code, status, detail: `${cause}, so this request changed nothing` })
    this.storedKey = storedKey
    this.current = current
  }
}

/** Throws a {@link KeyConflictError} unless the key has `version`, or, without one, is missing. */
async function sendIfUnchanged(keyspace: Keyspace, key: Bytes, version: string | undefined, request: RequestOptions) {
  const headers = version === undefined ? { 'If-None-Match': '*' } : { 'If-Match': `"${version}"` }
  try {
    await send(pathOf(key), { ...request, headers, params: { ...paramsOf(keyspace), ...request.params } })
  } catch (error) {
    if (!(error instanceof ApiRequestError) || error.code !== 'VERSION_MISMATCH') throw error
    const current = await readEntry(keyspace, key, false).catch(() => undefined)
    throw current === undefined
      ? error
      : new KeyConflictError(error, storedKey(keyspace, key), current, version !== undefined)
  }
}

export interface Write {
  readonly keyspace: Keyspace
  readonly key: Bytes
  readonly value: Bytes
  readonly expiresAt: number | undefined
  readonly ttlMs: number | undefined
  /** By the browser's clock. */
  readonly sentAtMs: number
}

/** Writes only if the key still has `version`, or, without one, only if it does not exist. */
export async function writeEntry(
  { keyspace, key, value, expiresAt, ttlMs }: Write,
  version: string | undefined,
): Promise<void> {
  await sendIfUnchanged(keyspace, key, version, { method: 'PUT', params: { expiresAt, ttlMs }, body: toArray(value) })
}

/**
 * True if the entry is what `write` would have left. Its TTL began at about the time of sending, so
 * with a wrong clock in the browser, the user sees a conflict instead.
 */
export async function isResultOf(write: Write, entry: Entry): Promise<boolean> {
  const { keyspace, key, value, expiresAt, ttlMs, sentAtMs } = write
  const hasExpiry =
    ttlMs === undefined
      ? entry.expiresAt === expiresAt
      : entry.expiresAt !== undefined && Math.abs(entry.expiresAt - ttlMs - sentAtMs) <= CONSOLE_TIMEOUT_MS
  if (!hasExpiry || entry.size !== value.length) return false
  return (entry.value ?? (await readEntry(keyspace, key, true))?.value) === value
}

export async function deleteEntry(keyspace: Keyspace, key: Bytes, version: string): Promise<void> {
  await sendIfUnchanged(keyspace, key, version, { method: 'DELETE' })
}

/**
 * Watches a prefix, and reloads the keys on the screen after changes. Any line of the stream only
 * triggers a reload, so a new stream needs no version to resume from. Returns the latest failure.
 */
export function useLiveKeys(
  { name, hashed }: Keyspace,
  prefix: Bytes,
  wholeParts: boolean,
  isOn: boolean,
): Error | undefined {
  const [failure, setFailure] = useState<Error>()
  const isActive = ![isPaused.use(), isHidden.use()].includes(true) && isOn
  useEffect(() => {
    if (!isActive) return undefined
    const stop = new AbortController()
    let isWatching = false
    let isChanged = false
    async function watch(): Promise<void> {
      const params = { ...paramsOf({ name, hashed }), prefix: toBase64url(prefix), wholeParts, values: 'false' }
      // `EventSource` could not send the token.
      const reader = (await send('/v1/watch', { params, signal: stop.signal })).body!.getReader()
      setFailure(undefined)
      while (!(await reader.read()).done) isChanged = true
    }
    function onTick(): void {
      if (isChanged) void queryClient.invalidateQueries({ queryKey: ['keys'] }, { cancelRefetch: false })
      isChanged = false
      if (isWatching) return
      isWatching = true
      watch()
        .catch((error) => stop.signal.aborted || setFailure(error))
        .finally(() => {
          isWatching = false
        })
    }
    const timer = setInterval(onTick, LIVE_REFRESH_MS)
    onTick()
    return () => {
      clearInterval(timer)
      stop.abort()
    }
  }, [name, hashed, prefix, wholeParts, isActive])
  return isActive ? failure : undefined
}
