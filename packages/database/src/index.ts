/** The `abstract-level` API on top of a `DatabaseStore`. See the README. */
import './level-types.js'

export { checkOnlyOptions } from './call-options.js'
export {
  Cordillera,
  createDatabase,
  type DatabaseDeps,
  type DatabaseOptions,
  type EntryOptions,
  type OpenStore,
  runJob,
  type StoreOptions,
  seal,
} from './database.js'
export { EntryIterator, type KeyedEntry } from './database-iterator.js'
export {
  type DatabaseStore,
  firstKey,
  getAt,
  type ModifyOptions,
  type OpenSnapshot,
  type ReadDone,
  type StoredSpans,
  type StoreWatch,
  type WriteDone,
  type WriteOperation,
  type WriteOptions,
  writeKey,
} from './database-store.js'
export type { WhileLocked } from './fencing.js'
export { asBadRequest, checkDatabaseOptions } from './known-options.js'
export { AbortError, LevelError, noSyncRead } from './level-error.js'
export { Lock } from './lock.js'
export { Mirror } from './mirror.js'
export type { CallOptions, DatabaseEntry, KeyPrefix, Staleness } from './read-options.js'
export {
  type Leader,
  type LockOptions,
  type ObserveOptions,
  Observer,
  Session,
  type SessionOptions,
  type SessionPutOptions,
} from './session.js'
export type { BackupInfo, BackupOptions, CopyOptions, PartOptions, RestoreResult } from './store-job.js'
export { Sublevel } from './sublevel.js'
export type { TracedOperation } from './tracing.js'
export type { TransactionOptions } from './transaction-scope.js'
export { untilAborted } from './waiting.js'
export { type Change, type Changes, DatabaseWatch } from './watch.js'
export type { MirrorOptions, WatchOptions } from './watch-options.js'
export type {
  AddOptions,
  CheckOperation,
  TimeToLive,
  TouchOptions,
  VersionListener,
  WriteCondition,
} from './write-options.js'
