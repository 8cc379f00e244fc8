import { Buffer } from 'node:buffer'
import { CordilleraError, type Key } from '@cordillera/base'
import type { EngineIterator, EngineSnapshot } from '@cordillera/storage'
import type { ClassicLevel, Iterator } from 'classic-level'
import { monotonicMs } from '../platform/host-timers.js'
import { SystemClock } from '../platform/system-clock.js'
import { readAhead } from './read-ahead.js'
import { ReadStalls, systemEvidence } from './read-stalls.js'
import { ReadThreads } from './read-threads.js'

export type Database = ClassicLevel<Key, Buffer>
/** Part of the interface that `abstract-level` documents for implementers. */
type Unguarded = { _getSync(key: Buffer, options: typeof BYTES): Buffer | undefined }
type RowIterator = Iterator<Database, Key, Buffer>

const BYTES = { keyEncoding: 'buffer', valueEncoding: 'buffer' } as const
const KEPT_ROWS_BYTES_MAX = 32 << 10
/** A chunk from memory usually takes less, including its trip through the thread pool. */
const CHUNK_STALL_MS = 2
const READ_AHEAD_BYTES = 256 << 10
const BULK_READ_AHEAD_BYTES = 4 << 20

/** All databases share the thread pool, so they share this limit too. */
export const readThreads = new ReadThreads(process.env.UV_THREADPOOL_SIZE)

/** The reading half of `ClassicLevelEngine`. It times its calls to notice when LevelDB is slow. */
export class LevelDbReads {
  /** Sees the error of each failed read, and throws it. */
  onError = (error: unknown): never => {
    throw error
  }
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
    const row = (this.#db as Database & Unguarded)._getSync(bytes, BYTES)
    const elapsedMs = monotonicMs() - startMs
    this.#stalls.onRead(elapsedMs)
    this.#stalls.onBlocked(elapsedMs)
    return row
  }

  snapshot(): EngineSnapshot {
    const db = this.#db
    const snapshot = this.#timed(() => db.snapshot())
    // Without a snapshot, `getMany` would take one on the event loop, which needs the mutex.
    const getMany = (keys: Key[]) => db.getMany(keys, { snapshot }).catch(this.onError)
    return {
      getMany: (keys) => readThreads.lookUp(getMany, keys),
      iterate: ({ start, end, reverse, isBulk }) => {
        const span = end === null ? { gte: start } : { gte: start, lt: end }
        const highWaterMarkBytes = isBulk ? BULK_READ_AHEAD_BYTES : READ_AHEAD_BYTES
        return this.#iterate(() => db.iterator({ reverse, snapshot, highWaterMarkBytes, ...span }))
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
  #iterate(open: () => RowIterator): EngineIterator {
    let iterator: RowIterator | undefined
    let rows: [Key, Buffer][] = []
    const next = async (count: number): Promise<[Key, Buffer][]> => {
      if (iterator === undefined && this.#stalls.isContended) await this.#awaitMutex()
      iterator ??= this.#timed(open)
      const startMs = monotonicMs()
      rows = await this.#limited(() => iterator!.nextv(count)).catch(this.onError)
      const elapsedMs = monotonicMs() - startMs
      if (elapsedMs >= CHUNK_STALL_MS) this.#stalls.onRead(elapsedMs)
      return rows
    }
    const close = async (): Promise<void> => {
      if (iterator === undefined) return
      const bytes = rows.reduce((sum, [key, value]) => sum + key.length + value.length, 0)
      rows = []
      if (bytes > KEPT_ROWS_BYTES_MAX) await this.#dropLastRows(iterator).catch(() => {})
      if (this.#stalls.isContended) await this.#awaitMutex()
      await iterator.close()
    }
    return readAhead({ next, close })
  }

  /** A closed iterator keeps a native copy of its last rows until a full garbage collection. */
  async #dropLastRows(iterator: RowIterator): Promise<void> {
    // A seek reads on the event loop, and only an iterator at its end needs one.
    if (this.isSlow && (await readThreads.run(() => iterator.nextv(1))).length > 0) return
    iterator.seek('')
    await iterator.nextv(1)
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
