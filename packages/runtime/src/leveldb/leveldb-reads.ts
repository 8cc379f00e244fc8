import { Buffer } from 'node:buffer'
import { CordilleraError, hasCode, type Key, keyAfter } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import {
  type DirectedSpan,
  type EngineIterator,
  type EngineSnapshot,
  readFailure,
  spanOfKey,
} from '@cordillera/storage'
import type { ClassicLevel } from 'classic-level'
import { monotonicMs } from '../platform/host-timers.js'
import { SystemClock } from '../platform/system-clock.js'
import { readAhead } from './read-ahead.js'
import { ReadStalls, systemEvidence } from './read-stalls.js'
import { ReadThreads } from './read-threads.js'
import { StatusIterator, type UnguardedIterator } from './status-iterator.js'

export type Database = ClassicLevel<Key, Buffer>
/** Part of the interface that `abstract-level` documents for implementers. */
type Unguarded = { _getSync(key: Buffer, options: typeof BYTES): Buffer | undefined }
type Snapshot = ReturnType<Database['snapshot']>

const BYTES = { keyEncoding: 'buffer', valueEncoding: 'buffer' } as const
/** A chunk from memory usually takes less, including its trip through the thread pool. */
const CHUNK_STALL_MS = 2
/** A reader of a single row may have chosen it to avoid the dead keys that follow. */
const SHORT_CHUNK_ROWS = { min: 2, max: 64 }
/** An iterator that has reached its limit keeps its rows until a full garbage collection. */
const SHORT_READ_AHEAD_BYTES = 32 << 10
const READ_AHEAD_BYTES = 256 << 10
const BULK_READ_AHEAD_BYTES = 4 << 20

/** All databases share the thread pool, so they share this limit too. */
export const readThreads = new ReadThreads(process.env.UV_THREADPOOL_SIZE)

/** The reading half of `ClassicLevelEngine`. It times its calls to notice when LevelDB is slow. */
export class LevelDbReads {
  /** Learns which keys a read was looking for, if it failed with `STATE_DAMAGED`. */
  onUnreadable = (_spans: readonly Span[]): void => {}
  /** Throws if the database must no longer be read. */
  assertReadable = (): void => {}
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
    this.assertReadable()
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
    const getMany = async (keys: Key[]) => {
      this.assertReadable()
      return db.getMany(keys, { snapshot }).catch((error) => this.#fail(error, keys.map(spanOfKey)))
    }
    return {
      getMany: (keys) => readThreads.lookUp(getMany, keys),
      iterate: (span) => this.#iterate(snapshot, span),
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

  /**
   * Most short scans need only their first chunk. So that chunk gets an iterator with a limit,
   * which is the cheaper kind to close; see `StatusIterator`. Another one reads on if necessary.
   */
  #iterate(snapshot: Snapshot, span: DirectedSpan): EngineIterator {
    let iterator: StatusIterator | undefined
    let lastKey: Key | undefined
    const close = async (): Promise<void> => {
      const closing = iterator
      if (closing === undefined) return
      iterator = undefined
      const failure = await closing.end()
      if (this.#stalls.isContended) await this.#awaitMutex()
      await closing.close()
      if (failure !== undefined) this.#fail(failure, [span])
    }
    const next = async (count: number): Promise<[Key, Buffer][]> => {
      this.assertReadable()
      if (iterator?.isAtLimit) await close()
      if (iterator === undefined && this.#stalls.isContended) await this.#awaitMutex()
      const isShort = lastKey === undefined && count >= SHORT_CHUNK_ROWS.min && count <= SHORT_CHUNK_ROWS.max
      iterator ??= this.#open(snapshot, restOf(span, lastKey), isShort ? count : Number.POSITIVE_INFINITY)
      const startMs = monotonicMs()
      const rows = await this.#limited(() => iterator!.next(count)).catch((error) => this.#fail(error, [span]))
      const elapsedMs = monotonicMs() - startMs
      if (elapsedMs >= CHUNK_STALL_MS) this.#stalls.onRead(elapsedMs)
      lastKey = rows.at(-1)?.[0] ?? lastKey
      return rows
    }
    return readAhead({ next, close })
  }

  /** Opening and closing an iterator take the mutex on the event loop. */
  #open(snapshot: Snapshot, { start, end, reverse, isBulk }: DirectedSpan, rowsMax: number): StatusIterator {
    if (this.#db.status !== 'open') throw new CordilleraError('CLOSED')
    const bounds = end === null ? { gte: start } : { gte: start, lt: end }
    const isShort = rowsMax <= SHORT_CHUNK_ROWS.max
    const highWaterMarkBytes = isBulk ? BULK_READ_AHEAD_BYTES : isShort ? SHORT_READ_AHEAD_BYTES : READ_AHEAD_BYTES
    const open = (limit: number, signal: AbortSignal) =>
      this.#db.iterator({
        reverse,
        snapshot,
        highWaterMarkBytes,
        limit,
        signal,
        ...bounds,
      }) as unknown as UnguardedIterator
    return this.#timed(() => new StatusIterator(rowsMax, open))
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

/** The part of the span that an iterator has not passed. */
function restOf(span: DirectedSpan, lastKey: Key | undefined): DirectedSpan {
  if (lastKey === undefined) return span
  return span.reverse ? { ...span, end: lastKey } : { ...span, start: keyAfter(lastKey) }
}
