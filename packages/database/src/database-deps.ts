// The parts that a database gets from its creator, such as `open()` or `connect()`.
import type { Clock } from '@cordillera/base'
import type { TransactionScope } from './calls/transaction-scope.js'
import type { DatabaseStore } from './store/database-store.js'
import type { BackUp } from './store/store-job.js'

/** `closing` resolves if `close()` is called, which has to wait for the store. */
export type OpenStore = (options: StoreOptions, closing: Promise<void>) => Promise<DatabaseStore>

export interface StoreOptions {
  readonly keyspace: string
  readonly createIfMissing: boolean
  readonly errorIfExists: boolean
  readonly compression?: boolean | undefined
}

export interface DatabaseDeps {
  readonly keyspace: string
  readonly location?: string
  readonly openStore: OpenStore
  /** Times the waits that begin before there is a store. */
  readonly clock: Clock
  /** Without it, `backup()` fails with `LEVEL_NOT_SUPPORTED`. */
  readonly backUp?: BackUp
  /** Tells the user why `close()` takes long. */
  readonly warnOfWait?: (message: string) => void
  /** The options besides Level's that the creator of the database has taken. */
  readonly optionNames?: readonly string[]
  /** Set for the database that a transaction's function gets. */
  readonly scope?: TransactionScope
  /** Set by `connect()`, which supports neither `createIfMissing` nor `errorIfExists`. */
  readonly isRemote?: boolean
  /** Set by `open()` without cluster options, which supports `getSync`. */
  readonly isStandalone?: boolean
}

/** Keeps the engine's types out of the published signature of the constructor. */
export interface SealedDeps {
  /** @internal */
  readonly deps: DatabaseDeps
}

/** For the constructor of a subclass. */
export function seal(deps: DatabaseDeps): SealedDeps {
  return { deps }
}
