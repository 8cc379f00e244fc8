import { Buffer } from 'node:buffer'
import { CordilleraError, type Key, type Version } from '@cordillera/base'
import type { ScanPage, ScanPlan } from '@cordillera/ranges'
import type { TransactionView, Written } from '@cordillera/router'
import type { DatabaseStore, OpenSnapshot, ReadDone, WriteDone, WriteOperation, WriteWishes } from './database-store.js'
import type { KeySpan } from './key-span.js'

/**
 * What the database of a transaction stands on: the transaction's view. Writes are there at once and are copies; they
 * are durable when the transaction commits. A snapshot within it is of its writes up to then; its version is negative,
 * so that it is nobody else's.
 */
export class TransactionStore implements DatabaseStore {
  /** Transactions do not nest. */
  readonly transactions = undefined
  readonly spans = undefined
  readonly source = this
  readonly #view: TransactionView
  readonly #moments = new Map<Version, Written>()
  #lastMoment = 0

  constructor(view: TransactionView) {
    this.#view = view
  }

  get(key: Key, at: Version, done: ReadDone): void {
    this.#view.get(key, this.#moments.get(at)).then(
      (found) => done(undefined, found),
      (error) => done(error, undefined),
    )
  }

  put(key: Key, value: Uint8Array, done: WriteDone, wishes?: WriteWishes): void {
    done(this.#tryWrite(key, Buffer.from(value), wishes))
  }

  delete(key: Key, done: WriteDone, wishes?: WriteWishes): void {
    done(this.#tryWrite(key, undefined, wishes))
  }

  async write(operations: readonly WriteOperation[]): Promise<Version> {
    operations.forEach(refuseWishes)
    this.#view.writeAll(operations.map(({ key, value }) => [key, value && Buffer.from(value)]))
    return 0
  }

  cut(span: KeySpan): KeySpan[] {
    return [span]
  }

  scan({ at, ...plan }: ScanPlan): Promise<ScanPage> {
    return this.#view.scan(plan, this.#moments.get(at)!)
  }

  async openSnapshot(): Promise<OpenSnapshot> {
    const version = --this.#lastMoment
    this.#moments.set(version, this.#view.written)
    return { version, close: () => this.#moments.delete(version) }
  }

  async close(): Promise<void> {}

  #tryWrite(key: Key, value: Uint8Array | undefined, wishes: WriteWishes = {}): CordilleraError | undefined {
    try {
      refuseWishes(wishes)
      this.#view.write(key, value)
      return undefined
    } catch (error) {
      return error as CordilleraError
    }
  }
}

/** Nothing that was asked for is passed over. */
function refuseWishes({ ifVersion, ttlMs }: WriteWishes): void {
  if (ifVersion === undefined && ttlMs === undefined) return
  throw new CordilleraError('BAD_REQUEST', {
    detail:
      'a write within a transaction has no ifVersion and no ttl: read the entry there and decide, or write it outside',
  })
}
