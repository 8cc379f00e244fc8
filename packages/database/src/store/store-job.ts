import { checkSignal, type Lifecycle, untilAborted } from '../waiting.js'
import type { DatabaseStore } from './database-store.js'

/**
 * Selects keys by the rules of a grant: in both the plain and the hashed keyspace of the name. A
 * `keyspace` or `prefix` that is `undefined` fails with `BAD_REQUEST`.
 */
export interface PartOptions {
  /** Only this keyspace. With `prefix`, it defaults to that of the database. Otherwise to all. */
  readonly keyspace?: string
  /** Only keys that begin with these bytes, or with this text in UTF-8. No key encoding applies. */
  readonly prefix?: string | Uint8Array
  /**
   * Set this if `prefix` holds the bytes of a tuple. It then matches whole parts, so that `['a']`
   * does not select `['a\0b']`. False by default. Fails with `BAD_REQUEST` without a `prefix`.
   */
  readonly wholeParts?: boolean | undefined
}

export interface CopyOptions {
  /** Ends the call with `LEVEL_ABORTED`. */
  readonly signal?: AbortSignal | undefined
  /** Copies at most this many bytes of keys and values a second. No limit by default. */
  readonly bytesPerSecMax?: number | undefined
  /** Gets the entries and bytes so far. `totalBytes` is an estimate, and undefined at first. */
  readonly onProgress?:
    | ((progress: { entries: number; bytes: number; totalBytes: number | undefined }) => void)
    | undefined
}

export interface BackupOptions extends PartOptions, CopyOptions {
  /**
   * Delete all but the newest `keep` (1 or more) backups of this cluster and these keys, before the
   * backup and after it. The location needs room for one more. By default nothing is deleted.
   */
  readonly keep?: number | undefined
}

export interface BackupInfo {
  /** The backup's own folder. */
  readonly path: string
  /** The version of its snapshot. `restore()` takes it as `at`. */
  readonly at: number
  /** The same moment, by the cluster's clock. */
  readonly time: InstanceType<DateConstructor>
  /** The number of keys. */
  readonly entries: number
  /** The total size of the keys and values. */
  readonly bytes: number
  /** The size of the new files. Those that the last backup already had are only linked. */
  readonly writtenBytes: number
}

export interface RestoreResult {
  /** The version of the backed-up database that was restored. */
  readonly at: number
  /** The entries that were written. A dry run counts what it would have done. */
  readonly written: number
  /** The entries that `replace` deleted, because the backup does not have them. */
  readonly deleted: number
  /** The entries that were skipped: `keep` found their key, or `replace` the same entry. */
  readonly kept: number
  /** The configuration that was written: `settings`, `keyspace NAME`, `role NAME` and `user NAME`. */
  readonly config: readonly string[]
  /**
   * Set if the users, roles and settings are those of this version instead of `at`, because
   * `backup follow` has not saved them for that moment.
   */
  readonly configAt?: number
  /**
   * Set if users or roles were written. It describes the tokens, roles of users and grants that were
   * left out, because a later backup, the log or the target shows that they were revoked.
   */
  readonly revoked?: readonly string[]
  /** Set with `revoked`. The restore could not know of revocations after this version. */
  readonly revokedUpTo?: number
}

/** The work of `backup()`, which needs files. `keyspace` is the database's own. */
export type BackUp = (
  store: DatabaseStore,
  location: string,
  options: BackupOptions | null | undefined,
  database: { readonly keyspace: string; readonly closing: AbortSignal },
) => Promise<BackupInfo>

/** Long work on a database's store. `closing` is aborted when the database begins to close. */
export type StoreJob<Result> = (store: DatabaseStore, closing: AbortSignal) => Promise<Result>

/**
 * Waits for the database to open, unless `signal` aborts first. Its `close()` then aborts the job,
 * and waits for it to end.
 */
export async function runStoreJob<Result>(
  db: Lifecycle,
  opened: () => DatabaseStore,
  job: StoreJob<Result>,
  signal: AbortSignal | undefined,
): Promise<Result> {
  if (signal) checkSignal(signal)
  if (db.status === 'opening') await untilAborted(signal, () => db.deferAsync(async () => {}))
  const closing = new AbortController()
  const result = job(opened(), closing.signal)
  const close = async (): Promise<void> => {
    closing.abort(new Error('the database was closed'))
    await result.catch(() => {})
  }
  const resource = { close, [Symbol.asyncDispose]: close }
  db.attachResource(resource)
  return result.finally(() => db.detachResource(resource))
}
