import { badRequest, type Clock, type CordilleraError, type Key, type Version } from '@cordillera/base'
import type { KeySpan, ScanPage, ScanPlan } from '@cordillera/ranges'
import type { TransactionView, Written } from '@cordillera/router'
import { LevelError, noSyncRead, notInTransaction } from '../level/level-error.js'
import type {
  DatabaseStore,
  OpenSnapshot,
  ReadDone,
  WriteDone,
  WriteOperation,
  WriteOptions,
} from '../store/database-store.js'

/**
 * The store under `tx`. It buffers copies of all writes until the commit. A snapshot captures the
 * writes so far, and has a negative version that cannot collide with a real one.
 */
export class TransactionStore implements DatabaseStore {
  readonly transactions = undefined
  readonly spans = undefined
  readonly coordinator = undefined
  readonly source = this
  readonly clock: Clock
  readonly #view: TransactionView
  readonly #snapshots = new Map<Version, Written>()
  #lastVersion = 0

  constructor(view: TransactionView, clock: Clock) {
    this.clock = clock
    this.#view = view
  }

  get(key: Key, at: Version, done: ReadDone): void {
    this.#view.get(key, this.#snapshots.get(at)).then(
      (found) => done(undefined, found),
      (error) => done(error, undefined),
    )
  }

  /** A transaction always reads its snapshot. */
  getStale(key: Key, _staleMs: number, done: ReadDone): void {
    this.get(key, 0, done)
  }

  getSync(): never {
    throw noSyncRead('it runs inside a transaction')
  }

  put(key: Key, value: Uint8Array, done: WriteDone, options?: WriteOptions): void {
    done(this.#tryWrite(key, value, options))
  }

  delete(key: Key, done: WriteDone, options?: WriteOptions): void {
    done(this.#tryWrite(key, undefined, options))
  }

  async write(operations: readonly WriteOperation[]): Promise<Version> {
    operations.forEach(rejectOptions)
    this.#view.writeAll(operations.map((operation) => [operation.key, operation.value, operation]))
    return 0
  }

  splitByRange(span: KeySpan): KeySpan[] {
    return [span]
  }

  scan({ at, ...plan }: ScanPlan): Promise<ScanPage> {
    return this.#view.scan(plan, this.#snapshots.get(at)!)
  }

  async openSnapshot(): Promise<OpenSnapshot> {
    const version = --this.#lastVersion
    this.#snapshots.set(version, this.#view.written)
    return { version, close: () => this.#snapshots.delete(version) }
  }

  keepAlive<Result>(wait: Promise<Result>): Promise<Result> {
    return wait
  }

  modify(): never {
    throw new LevelError('LEVEL_NOT_SUPPORTED', 'Not supported inside a transaction; use tx.get() and tx.put()')
  }

  keyspaces(): never {
    throw notInTransaction()
  }

  watch(): never {
    throw notInTransaction()
  }

  async close(): Promise<void> {}

  #tryWrite(key: Key, value: Uint8Array | undefined, options: WriteOptions = {}): CordilleraError | undefined {
    try {
      rejectOptions(options)
      this.#view.write(key, value, options)
      return undefined
    } catch (error) {
      return error as CordilleraError
    }
  }
}

function rejectOptions({ ifVersion }: WriteOptions): void {
  if (ifVersion === undefined) return
  throw badRequest('ifVersion is not supported inside a transaction; compare the version from tx.getEntry instead')
}
