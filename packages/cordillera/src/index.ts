/** The library, and the pieces for composing a custom node. The command starts in `bin.ts`. */
export type { HeldBy } from '@cordillera/router'
export { type Address, formatAddress, tryParseAddress } from './config/address.js'
export { LOG_LEVELS, type LogLevel } from './config/log-level.js'
export type { StartConfig } from './config/start-config.js'
export * from './database/classic-types.js'
export {
  Cordillera,
  type DatabaseOptions,
  type EntryOptions,
} from './database/database.js'
export type { EntryIterator, KeyedEntry } from './database/database-iterator.js'
export type { Mirror } from './database/mirror.js'
export type { CallOptions, DatabaseEntry, KeyPrefix, Staleness } from './database/read-options.js'
export type { Sublevel } from './database/sublevel.js'
export type { TransactionOptions } from './database/transaction-scope.js'
export type { Change, Changes, DatabaseWatch } from './database/watch.js'
export type { MirrorOptions, WatchOptions } from './database/watch-options.js'
export type { CheckOperation, TimeToLive, VersionListener, WriteCondition } from './database/write-options.js'
export { ClassicLevel, ClassicLevel as Level } from './library/classic-level.js'
export { type ConnectOptions, connect } from './library/connect.js'
export { type ImportOptions, type ImportResult, importLevel } from './library/import-level.js'
export { destroy, repair } from './library/maintenance.js'
export type { MemberOptions } from './library/member-node.js'
export { type OpenOptions, open } from './library/open.js'
export { NodeDisk } from './platform/node-disk.js'
export { createPinoLogger } from './platform/pino-logger.js'
export { SystemClock } from './platform/system-clock.js'
export { type StartedNode, startNode } from './startup/start.js'
