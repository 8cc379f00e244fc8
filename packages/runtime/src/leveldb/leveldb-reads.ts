import { Buffer } from 'node:buffer'
import { CordilleraError, hasCode, type Key } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import { type EngineIterator, type EngineSnapshot, readFailure, spanOfKey } from '@cordillera/storage'
import type { ClassicLevel, Iterator } from 'classic-level'
import { monotonicMs } from '../platform/host-timers.js'
import { SystemClock } from '../platform/system-clock.js'
import { IteratorStatus } from './iterator-status.js'
import { readAhead } from './read-ahead.js'
import { ReadStalls, systemEvidence } from './read-stalls.js'
import { ReadThreads } from './read-threads.js'

export type Database = ClassicLevel<Key, Buffer>
/** Part of the interface that `abstract-level` documents for implementers. */
type Unguarded = { _getSync(key: Buffer, options: typeof BYTES): Buffer | undefined }
type RowIterator = Iterator<Database, Key, Buffer>

const BYTES = { keyEncoding: 'buffer', valueEncoding: 'buffer' } as const
/** A chunk from memory usually takes less, including its trip through the thread pool. */
const CHUNK_STALL_MS = 2
const READ_AHEAD_BYTES = 256 << 10
const BULK_READ_AHEAD_BYTES = 4 << 20

/** All databases share the thread pool, so they share this limit too. */
export const readThreads = new ReadThreads(process.env.UV_THREADPOOL_SIZE)

/** The reading half of `ClassicLevelEngine`. It times its calls to notice when LevelDB is slow. */
export class LevelDbReads {
  /** Learns which keys a read was looking for, if it failed with `STATE_DAMAGED`. */
  onUnreadable = (_spans: readonly Span[]): void => {}
  readonly #db: Database
  readonly #stalls: ReadStalls
  readonly #keyBytes = Buffer.allocUnsafeSlow(512)
  /** Views of `#keyBytes`, by length. */
  readonly #keyViews: Buffer[] = []
  #stats = ''
  #mutexWait: Promise<void> | undefined

  constructor(db: Database, evidence = systemEvidence(db.location)) {
    this.#db = db
    this.#stalls = new ReadStalls(new SystemClock({ holdsProcess: false }), evidence)
  }

  get isSlow(): boolean {
    return this.#stalls.isCold || this.#stalls.isContended
  }

  /** Bypasses the encoding layer of `getSync`. That saves as much time as the clock reads cost. */
  get(key: Key): Uint8Array | undefined {
    if (this.#db.status !== 'open') throw new CordilleraError('CLOSED')
    const bytes = this.#encode(key)
    const startMs = monotonicMs()
    let row: Buffer | undefined
    try {
      row = (this.#db as Database & Unguarded)._getSync(bytes, BYTES)
    } catch (error) {
      this.#fail(error, [spanOfKey(key)])
    }
    const elapsedMs = monotonicMs() - startMs
    this.#stalls.onRead(elapsedMs)
    this.#stalls.onBlocked(elapsedMs)
    return row
  }

  snapshot(): EngineSnapshot {
    const db = this.#db
    const snapshot = this.#timed(() => db.snapshot())
    // Without a snapshot, `getMany` would take one on the event loop, which needs the mutex.
    const getMany = (keys: Key[]) =>
      db.getMany(keys, { snapshot }).catch((error) => this.#fail(error, keys.map(spanOfKey)))
    return {
      getMany: (keys) => readThreads.lookUp(getMany, keys),
      iterate: ({ start, end, reverse, isBulk }) => {
        const bounds = end === null ? { gte: start } : { gte: start, lt: end }
        const highWaterMarkBytes = isBulk ? BULK_READ_AHEAD_BYTES : READ_AHEAD_BYTES
        const open = (signal: AbortSignal) => db.iterator({ reverse, snapshot, highWaterMarkBytes, signal, ...bounds })
        return this.#iterate(open, { start, end })
      },
      close: () => snapshot.close(),
    }
  }

  /** This may open tables and read their indexes. */
  approximateBytes(start: Key, end: Key): Promise<number> {
    return this.#limited(() => this.#db.approximateSize(start, end))
  }

  /** The property `leveldb.stats`. While the mutex is contended, it is one call out of date. */
  stats(): string {
    const refresh = (): void => {
      this.#stats = this.#timed(() => this.#db.getProperty('leveldb.stats'))
    }
    if (!this.#stalls.isContended || this.#stats === '') refresh()
    else void this.#awaitMutex().then(() => this.#db.status === 'open' && refresh())
    return this.#stats
  }

  /**
   * Avoids a bug in classic-level 3.0.0. `getSync` can truncate a string key at the end of its
   * internal buffer, and then returns the value of another key.
   */
  #encode(key: Key): Buffer {
    if (2 * key.length > this.#keyBytes.length) return Buffer.from(key)
    const length = this.#keyBytes.write(key)
    this.#keyViews[length] ??= this.#keyBytes.subarray(0, length)
    return this.#keyViews[length]
  }

  /** Opening and closing an iterator take the mutex on the event loop. */
  #iterate(open: (signal: AbortSignal) => RowIterator, span: Span): EngineIterator {
    const status = new IteratorStatus()
    let iterator: RowIterator | undefined
    /** Kept for `close`, because the caller may never ask for the chunk that failed. */
    let failure: unknown
    let isClosed = false
    const onError = (error: unknown): never => {
      failure = error
      return this.#fail(error, [span])
    }
    const next = async (count: number): Promise<[Key, Buffer][]> => {
      if (iterator === undefined && this.#stalls.isContended) await this.#awaitMutex()
      iterator ??= this.#timed(() => open(status.signal))
      const startMs = monotonicMs()
      const rows = await this.#limited(() => iterator!.nextv(count)).catch(onError)
      const elapsedMs = monotonicMs() - startMs
      if (elapsedMs >= CHUNK_STALL_MS) this.#stalls.onRead(elapsedMs)
      return rows
    }
    const close = async (): Promise<void> => {
      if (iterator === undefined || isClosed) return
      isClosed = true
      failure ??= await status.take(iterator)
      if (this.#stalls.isContended) await this.#awaitMutex()
      await iterator.close()
      if (failure !== undefined) this.#fail(failure, [span])
    }
    return readAhead({ next, close })
  }

  /** Gives LevelDB's error its code, and throws it. */
  #fail(error: unknown, spans: readonly Span[]): never {
    if (this.#db.status !== 'open') throw new CordilleraError('CLOSED', { cause: error })
    const failure = readFailure(error)
    if (hasCode(failure, 'STATE_DAMAGED')) this.onUnreadable(spans)
    throw failure
  }

  /** Takes the mutex in the thread pool. Right afterwards, it is very likely free. */
  #awaitMutex(): Promise<void> {
    const onEnd = (): void => {
      this.#mutexWait = undefined
    }
    this.#mutexWait ??= this.approximateBytes('', '').then(onEnd, onEnd)
    return this.#mutexWait
  }

  #limited<T>(read: () => Promise<T>): Promise<T> {
    return this.isSlow ? readThreads.run(read) : read()
  }

  #timed<T>(call: () => T): T {
    const startMs = monotonicMs()
    const result = call()
    this.#stalls.onBlocked(monotonicMs() - startMs)
    return result
  }
}
