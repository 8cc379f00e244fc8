import { CordilleraError, type Key, type Version } from '@cordillera/base'
import {
  type Call,
  LevelError,
  type OpenSnapshot,
  type ReadDone,
  type SpanAdminClient,
  type StoreTransactions,
  type StoreWatch,
  type WriteDone,
} from '@cordillera/database'
import type { KeySpan, ScanPage, ScanPlan, VersionedValue } from '@cordillera/ranges'
import type { CountPlan, WatchPlan } from '@cordillera/router'
import type { Backend } from './backend.js'
import { RouterBackedStore } from './router-backed-store.js'

/**
 * The store of `open(path, { readOnly: true })`. It refuses all writes.
 *
 * A writer may take the directory at any time, and delete the files under a read. So each read
 * checks for a writer after it has its result. Without one, the result is whole and current.
 */
export class ReadOnlyStore extends RouterBackedStore {
  declare readonly spans: SpanAdminClient
  declare readonly transactions: StoreTransactions
  readonly #backend: Backend

  constructor(backend: Backend, release: () => Promise<void>) {
    super(backend, release, { isReadOnly: true })
    this.#backend = backend
    const { spans, transactions } = this as RouterBackedStore
    this.spans = {
      approximateBytes: (...query) => this.#checked(spans.approximateBytes(...query)),
      compact: refuse,
      presplit: refuse,
      resetHistory: refuse,
    }
    this.transactions = { ...transactions, commit: refuse }
  }

  override get config(): Backend['node']['config'] {
    const config = super.config
    return {
      ...config,
      readConfig: (at) => this.#checked(config.readConfig(at)),
      writeConfig: refuse,
      recordBackup: async () => {},
    }
  }

  override get(key: Key, at: Version, done: ReadDone, call?: Call): void {
    super.get(key, at, (error, found) => done(this.#changedError() ?? error, found), call)
  }

  /** There is only one replica, so it is always current. */
  override getStale(key: Key, _staleMs: number, done: ReadDone, call?: Call): void {
    this.get(key, 0, done, call)
  }

  override getSync(key: Key, at: Version): VersionedValue | undefined {
    try {
      return super.getSync(key, at)
    } finally {
      this.#throwIfChanged()
    }
  }

  override scan(plan: ScanPlan, call?: Call): Promise<ScanPage> {
    return this.#checked(super.scan(plan, call))
  }

  override count(plan: CountPlan, call?: Call): Promise<number> {
    return this.#checked(super.count(plan, call))
  }

  override async openSnapshot(sharing?: 'shared', spans?: readonly KeySpan[], call?: Call): Promise<OpenSnapshot> {
    this.#throwIfChanged()
    return super.openSnapshot(sharing, spans, call)
  }

  override watch(plan: WatchPlan): StoreWatch {
    const watch = super.watch(plan)
    return { ...watch, next: () => this.#checked(watch.next()), sync: () => this.#checked(watch.sync()) }
  }

  override put(_key: Key, _value: Uint8Array, done: WriteDone): void {
    done(readOnly())
  }

  override delete(_key: Key, done: WriteDone): void {
    done(readOnly())
  }

  override write(): Promise<never> {
    return refuse()
  }

  override restore(): Promise<never> {
    return refuse()
  }

  override modify(): Promise<never> {
    return refuse()
  }

  override checkWritable(): Promise<never> {
    return refuse()
  }

  assertWritable(): never {
    throw readOnly()
  }

  #checked<Result>(read: Promise<Result>): Promise<Result> {
    return read.finally(() => this.#throwIfChanged())
  }

  #throwIfChanged(): void {
    const error = this.#changedError()
    if (error !== undefined) throw error
  }

  #changedError(): CordilleraError | undefined {
    const cause = this.#backend.checkDirectory?.()
    return cause && new CordilleraError('CLOSED', { detail: `the store has stopped: ${cause.message}`, cause })
  }
}

function readOnly(): CordilleraError {
  const error: Error = new LevelError('LEVEL_READONLY', 'The database is read-only. To write, open it without readOnly')
  return error as CordilleraError
}

function refuse(): Promise<never> {
  return Promise.reject(readOnly())
}
