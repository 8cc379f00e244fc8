/** The public API. `exports.test.ts` pins this list. The command starts in `cli/main.ts`. */
import { checkNodeVersion } from './library/check-node-version.js'

checkNodeVersion()

export type { ErrorCode } from '@cordillera/base'
export {
  type AddBounds,
  type AddOperation,
  type AddOptions,
  type BackupInfo,
  type BackupOptions,
  type BatchAddOptions,
  type CallOptions,
  type Change,
  type Changes,
  type CheckOperation,
  Cordillera,
  type CountOptions,
  type DatabaseEntry,
  type DatabaseOptions,
  type DatabaseWatch,
  type Durability,
  type EntryIterator,
  type EntryOptions,
  type Idempotent,
  type IteratorOptions,
  type KeyBounds,
  type KeyedEntry,
  type KeyIteratorOptions,
  type KeyPrefix,
  type Leader,
  type Lock,
  type LockOptions,
  type Mirror,
  type MirrorOptions,
  type ObserveOptions,
  type Observer,
  type RestoreResult,
  type Session,
  type SessionOptions,
  type SessionPutOptions,
  type Staleness,
  type Sublevel,
  type TimeToLive,
  type TouchOptions,
  type TracedOperation,
  type Transaction,
  type TransactionOptions,
  type TransactionSublevel,
  type UpdateOptions,
  type Updater,
  type ValueIteratorOptions,
  type VersionListener,
  type WatchOptions,
  type WhileLocked,
  type WriteCondition,
} from '@cordillera/database'
export type { HeldBy } from '@cordillera/router'
export type { LogLevel } from '@cordillera/runtime'
// These let code for `classic-level` compile unchanged.
export type {
  BatchOperation,
  BatchOptions,
  ChainedBatch,
  ChainedBatchWriteOptions,
  DelOptions,
  GetManyOptions,
  GetOptions,
  HasManyOptions,
  HasOptions,
  Iterator,
  KeyIterator,
  PutOptions,
  Snapshot,
  StartEndOptions,
  ValueIterator,
} from 'classic-level'
export { ClassicLevel, ClassicLevel as Level } from './library/classic-level.js'
export { type ConnectOptions, connect } from './library/connect.js'
export { CordilleraError, type ErrorDetails } from './library/cordillera-error.js'
export type { ImportOptions, ImportResult } from './library/import-job.js'
export { importLevel } from './library/import-level.js'
export { destroy, type RepairResult, repair } from './library/maintenance.js'
export type { MemberOptions } from './library/member-node.js'
export { type OpenOptions, open } from './library/open.js'
export { restore } from './library/restore.js'
export type { RestoreOptions } from './library/restore-options.js'
