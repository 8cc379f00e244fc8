import { Buffer } from 'node:buffer'
import { CordilleraError, type Key, type Version } from '@cordillera/base'
import { guardedBy, type Mutation, type ScanPage, type ScanPlan, type VersionedValue } from '@cordillera/ranges'
import type { TransactionChange, TransactionHost } from '@cordillera/router'
import type {
  DatabaseStore,
  OpenSnapshot,
  ReadDone,
  StoredSpans,
  WriteDone,
  WriteOperation,
  WriteWishes,
} from '../database/database-store.js'
import type { KeySpan } from '../database/key-span.js'
import type { EmbeddedNode } from './standalone-node.js'

/** No operation takes longer, except that it may first wait for its turn: then it is UNAVAILABLE or OUTCOME_UNKNOWN. */
const TIMEOUT_MS = 30_000

/** What a database stands on, by a node in this process. Everything passes the node's window. */
export class NodeStore implements DatabaseStore {
  readonly source: object
  readonly spans: StoredSpans = {
    approximateBytes: (span) => this.#run(0, () => this.#embedded.spans.approximateBytes(span, this.#deadlineMs())),
    compact: (span) => this.#run(0, () => this.#embedded.spans.compact(span)),
  }
  readonly transactions: TransactionHost = {
    openSnapshot: () => this.openSnapshot(),
    get: (key, at) => this.#getAt(key, at),
    scan: (plan) => this.scan(plan),
    commit: (change) => this.#commit(change),
    // An operation like any other: the process must not end while nothing else is under way.
    backOff: (tries, sinceMs) => this.#run(0, () => this.#embedded.node.router.transactions.backOff(tries, sinceMs)),
    now: () => this.#embedded.clock.now(),
  }
  readonly #embedded: EmbeddedNode
  readonly #release: () => Promise<void>
  /** Operations that were begun here and are not answered. */
  #open = 0
  #onIdle: (() => void) | undefined

  /** `release` gives the node back. */
  constructor(embedded: EmbeddedNode, release: () => Promise<void>) {
    this.#embedded = embedded
    this.source = embedded
    this.#release = release
  }

  get(key: Key, at: Version, done: ReadDone): void {
    if (at > 0) {
      this.#getAt(key, at).then(
        (found) => done(undefined, found),
        (error) => done(error, undefined),
      )
      return
    }
    this.#begin(key.length, (end) => {
      this.#embedded.node.router.get(key, this.#deadlineMs(), (error, found) => {
        done(this.#worded(error), found)
        end()
      })
    })
  }

  put(key: Key, value: Uint8Array, done: WriteDone, wishes?: WriteWishes): void {
    let kept = value
    const hasStarted = this.#begin(key.length + value.length, (end) => {
      const onWritten = this.#written(done, end)
      this.#embedded.node.router.put(key, kept, this.#deadlineMs(), onWritten, wishes && guardedBy(wishes).guard)
    })
    // The value is the caller's again as soon as this returns.
    if (!hasStarted) kept = Buffer.from(value)
  }

  delete(key: Key, done: WriteDone, wishes?: WriteWishes): void {
    this.#begin(key.length, (end) => {
      const onWritten = this.#written(done, end)
      this.#embedded.node.router.delete(key, this.#deadlineMs(), onWritten, wishes && guardedBy(wishes).guard)
    })
  }

  write(operations: readonly WriteOperation[]): Promise<Version> {
    let bytes = 0
    const mutations = operations.map(({ key, value, ifVersion, ttlMs }): Mutation => {
      bytes += key.length + (value?.length ?? 0)
      if (value === undefined) return { kind: 'delete', key, ...guardedBy({ ifVersion }) }
      return { kind: 'put', key, value, ...guardedBy({ ifVersion, ttlMs }) }
    })
    return this.#run(bytes, () => this.#embedded.node.router.transactions.write(mutations, this.#deadlineMs()))
  }

  cut({ start, end }: KeySpan): KeySpan[] {
    const borders = Array.from(this.#embedded.node.router.descriptors(), (range) => range.start)
    const starts = [start, ...borders.filter((border) => border > start && border < end)]
    return starts.map((from, i) => ({ start: from, end: starts[i + 1] ?? end }))
  }

  scan(plan: ScanPlan): Promise<ScanPage> {
    return this.#run(0, () => this.#embedded.node.router.scan(plan, this.#deadlineMs()))
  }

  openSnapshot(): Promise<OpenSnapshot> {
    const { snapshots } = this.#embedded.node
    return this.#run(
      0,
      () =>
        new Promise((resolve, reject) => {
          snapshots.open(0, this.#deadlineMs(), (error, version) => {
            if (error !== undefined) reject(error)
            else resolve({ version, close: () => snapshots.close(version, false) })
          })
        }),
    )
  }

  async close(): Promise<void> {
    // What ends may begin something that waited for it.
    while (this.#open > 0) {
      await new Promise<void>((resolve) => {
        this.#onIdle = resolve
      })
    }
    await this.#release()
  }

  #written(done: WriteDone, end: () => void): WriteDone {
    return (error) => {
      done(this.#worded(error))
      end()
    }
  }

  #commit(change: TransactionChange): Promise<Version> {
    let bytes = 0
    for (const mutation of change.mutations) {
      bytes += mutation.key.length + (mutation.kind === 'put' ? mutation.value.length : 0)
    }
    return this.#run(bytes, () => this.#embedded.node.router.transactions.commit(change, this.#deadlineMs()))
  }

  #getAt(key: Key, at: Version): Promise<VersionedValue | undefined> {
    return this.#run(key.length, () => this.#embedded.node.router.getAt(key, at, this.#deadlineMs()))
  }

  #run<Result>(bytes: number, action: () => Promise<Result>): Promise<Result> {
    const { failure } = this.#embedded
    if (failure !== undefined) return Promise.reject(stopped(failure))
    return new Promise((resolve, reject) => {
      this.#begin(bytes, (end) => {
        action()
          .then(resolve, (error) => reject(this.#worded(error)))
          .finally(end)
      })
    })
  }

  /** Whether it has started within the call. */
  #begin(bytes: number, start: (end: () => void) => void): boolean {
    const { window } = this.#embedded
    this.#open++
    return window.enter(bytes, () =>
      start(() => {
        this.#open--
        window.leave(bytes)
        if (this.#open === 0) this.#onIdle?.()
      }),
    )
  }

  #deadlineMs(): number {
    return this.#embedded.clock.now() + TIMEOUT_MS
  }

  /** A node that has stopped says why. */
  #worded<Failure extends CordilleraError | undefined>(error: Failure): Failure | CordilleraError {
    const { failure } = this.#embedded
    if (error === undefined || failure === undefined || error.code !== 'CLOSED') return error
    return stopped(failure)
  }
}

function stopped(failure: Error): CordilleraError {
  return new CordilleraError('CLOSED', { detail: `the store has stopped: ${failure.message}`, cause: failure })
}
