import { Buffer } from 'node:buffer'
import { assert, type Clock, CordilleraError, type Key, nextTurn, sleep, unpooledCopy } from '@cordillera/base'
import { lowerBound } from '../memtable/sorted-runs.js'
import type {
  BoundedSpan,
  DirectedSpan,
  EngineBatch,
  EngineIterator,
  EngineRow,
  EngineSnapshot,
  StateEngine,
} from './state-engine.js'

/**
 * A deterministic in-memory engine that can crash, for the simulator and databases in memory.
 *
 * A batch is visible one turn after `write()`. It becomes durable after `writeDelayMs`.
 * After a crash, the old engine rejects reads and never completes its writes.
 */
export class MemoryEngine implements StateEngine {
  isSlow = false
  /** How long an asynchronous point read takes. 0 means one turn. */
  readDelayMs: (keys: readonly Key[]) => number = () => 0
  /** How long a batch of this size waits for the disk, in addition to `writeDelayMs`. */
  queueMs: (bytes: number) => number = () => 0
  /** Lets a simulation end a fault of {@link failReads}, as a corrected bit would. */
  verify?: () => Promise<void>
  /** Counts the synchronous reads while the engine was slow. */
  blockingReads = 0
  readonly #clock: Clock
  readonly #writeDelayMs: number
  #visible = EMPTY
  #durable = EMPTY
  #status: 'open' | 'closed' | 'dead' = 'open'
  #writeFailure: unknown
  #readFailureOf: ((key: Key) => unknown) | undefined
  /** Defined while writes are stalled. */
  #stalled: (() => void)[] | undefined
  #lastWrite: Promise<void> = Promise.resolve()
  /** The latest batches, each with the table that it was applied to. */
  #batches: { readonly before: Table; readonly writes: ReadonlyMap<Key, Uint8Array | undefined> }[] = []
  #openSnapshots = 0

  constructor(options: { readonly clock: Clock; readonly writeDelayMs?: number }) {
    this.#clock = options.clock
    this.#writeDelayMs = options.writeDelayMs ?? 0
  }

  /** Makes point reads throw the error returned for their key. Undefined clears the fault. */
  failReads(failureOf: ((key: Key) => unknown) | undefined): void {
    this.#readFailureOf = failureOf
  }

  /** Makes writes reject with `error`. Undefined clears the fault. */
  failWrites(error: unknown): void {
    this.#writeFailure = error
  }

  stallWrites(): void {
    this.#stalled ??= []
  }

  releaseWrites(): void {
    const stalled = this.#stalled ?? []
    this.#stalled = undefined
    for (const begin of stalled) begin()
  }

  /** Protects past batches from {@link withoutBatch}, as reopening LevelDB does. */
  settleBatches(): void {
    this.#batches = []
  }

  get isEmpty(): boolean {
    return this.#visible.keys.length === 0
  }

  /** For leak tests. */
  get openSnapshots(): number {
    return this.#openSnapshots
  }

  /** Simulates a power failure. Returns a new engine with the durable rows. */
  crash(): MemoryEngine {
    return this.#successor(this.#durable)
  }

  /** Simulates a process crash. Returns a new engine with the visible rows. */
  kill(): MemoryEngine {
    return this.#successor(this.#visible)
  }

  /** Returns a copy in which all visible rows are durable. */
  clone(): MemoryEngine {
    return this.#withTable(this.#visible)
  }

  /** Returns a copy that has lost a recent batch (`age` 0 is the last), if that batch exists. */
  withoutBatch(age: number): MemoryEngine | undefined {
    const at = this.#batches.length - 1 - age
    if (at < 0) return undefined
    const later = this.#batches.slice(at + 1)
    return this.#withTable(later.reduce((table, { writes }) => merged(table, writes), this.#batches[at]!.before))
  }

  /** Returns a copy with one bit flipped. `fraction`, in [0, 1), selects the row. */
  withFlippedBit(fraction: number): MemoryEngine {
    const { keys, values } = this.#visible
    const at = Math.floor(fraction * keys.length)
    const value = unpooledCopy(values[at]!)
    value[value.length >> 1]! ^= 1
    return this.#withTable({ keys, values: values.with(at, value) })
  }

  reopen(): MemoryEngine {
    assert(this.#status === 'closed', 'only a closed engine is opened again')
    return this.#successor(this.#durable)
  }

  get(key: Key): Uint8Array | undefined {
    if (this.isSlow) this.blockingReads++
    return this.#find(this.#visible, key)
  }

  #find({ keys, values }: Table, key: Key): Uint8Array | undefined {
    this.#assertOpen()
    const failure = this.#readFailureOf?.(key)
    if (failure !== undefined) throw failure
    const at = lowerBound(keys, key)
    return keys[at] === key ? unpooledCopy(values[at]!) : undefined
  }

  snapshot(): EngineSnapshot {
    this.#assertOpen()
    this.#openSnapshots++
    const table = this.#visible
    let open = true
    return {
      getMany: async (keys) => {
        const delayMs = this.readDelayMs(keys)
        await (delayMs > 0 ? sleep(this.#clock, delayMs) : nextTurn(this.#clock))
        if (this.#status === 'dead') await new Promise(() => {})
        assert(open, 'a snapshot outlives its reads')
        return keys.map((key) => this.#find(table, key))
      },
      iterate: (span) => this.#iterate(table, span),
      close: async () => {
        if (open) this.#openSnapshots--
        open = false
      },
    }
  }

  batch(): EngineBatch {
    if (this.#status === 'closed') throw closed()
    const writes = new Map<Key, Uint8Array | undefined>()
    let written = false
    return {
      put: (key, value) => void writes.set(key, unpooledCopy(value)),
      delete: (key) => void writes.set(key, undefined),
      write: () => {
        assert(!written, 'a batch is written once')
        written = true
        return this.#enqueueWrite(writes)
      },
    }
  }

  async approximateBytes({ start, end }: BoundedSpan): Promise<number> {
    const { keys, values } = this.#visible
    let bytes = 0
    for (let i = lowerBound(keys, start), to = lowerBound(keys, end); i < to; i++)
      bytes += keys[i]!.length + values[i]!.length
    return bytes
  }

  async compact(): Promise<void> {}

  compactionBytes(): number {
    return 0
  }

  async close(): Promise<void> {
    if (this.#status !== 'open') return
    this.#status = 'closed'
    await this.#lastWrite
  }

  #enqueueWrite(writes: ReadonlyMap<Key, Uint8Array | undefined>): Promise<void> {
    if (this.#status === 'closed') return Promise.reject(closed())
    const write = this.#lastWrite.then(() => this.#write(writes))
    this.#lastWrite = write.catch(() => undefined)
    return write
  }

  #write(writes: ReadonlyMap<Key, Uint8Array | undefined>): Promise<void> {
    return new Promise((resolve, reject) => {
      const whenAlive = (step: () => void) => (): void => {
        if (this.#status !== 'dead') step()
      }
      const onDurable = whenAlive(() => {
        this.#durable = this.#visible
        resolve()
      })
      const begin = (): void => this.#clock.defer(onVisible)
      const onVisible = whenAlive(() => {
        if (this.#writeFailure !== undefined) return reject(this.#writeFailure)
        this.#batches.push({ before: this.#visible, writes })
        if (this.#batches.length > BATCHES_MAX) this.#batches.shift()
        this.#visible = merged(this.#visible, writes)
        let bytes = 0
        for (const [key, value] of writes) bytes += key.length + (value?.length ?? 0)
        const delayMs = this.#writeDelayMs + this.queueMs(bytes)
        if (delayMs > 0) this.#clock.after(delayMs, onDurable)
        else this.#clock.defer(onDurable)
      })
      if (this.#stalled === undefined) begin()
      else this.#stalled.push(begin)
    })
  }

  #successor(table: Table): MemoryEngine {
    this.#status = 'dead'
    const engine = this.#withTable(table)
    const lost = this.#batches.findIndex(({ before }) => before === table)
    engine.#batches = lost === -1 ? this.#batches : this.#batches.slice(0, lost)
    return engine
  }

  #withTable(table: Table): MemoryEngine {
    const engine = new MemoryEngine({ clock: this.#clock, writeDelayMs: this.#writeDelayMs })
    engine.#visible = table
    engine.#durable = table
    return engine
  }

  /** Each step takes a turn. It rejects if the engine is closed, and hangs if it has crashed. */
  #iterate({ keys, values }: Table, { start, end, reverse }: DirectedSpan): EngineIterator {
    let from = lowerBound(keys, start)
    let to = end === null ? keys.length : lowerBound(keys, end)
    const take = (count: number): EngineRow[] => {
      const rows: EngineRow[] = []
      while (rows.length < count && from < to) {
        const at = reverse ? --to : from++
        rows.push([keys[at]!, Buffer.from(values[at]!)])
      }
      return rows
    }
    const next = (count: number): Promise<EngineRow[]> =>
      new Promise((resolve, reject) => {
        this.#clock.defer(() => {
          if (this.#status === 'open') resolve(take(count))
          else if (this.#status === 'closed') reject(closed())
        })
      })
    return { next, close: async () => {} }
  }

  #assertOpen(): void {
    if (this.#status !== 'open') throw closed()
  }
}

/** The batches that a test can lose. */
const BATCHES_MAX = 8

function closed(): CordilleraError {
  return new CordilleraError('CLOSED', { detail: 'the engine is not open' })
}

/** Sorted keys and their values. */
interface Table {
  readonly keys: readonly Key[]
  readonly values: readonly Uint8Array[]
}

const EMPTY: Table = { keys: [], values: [] }

function merged(table: Table, writes: ReadonlyMap<Key, Uint8Array | undefined>): Table {
  const keys: Key[] = []
  const values: Uint8Array[] = []
  let at = 0
  const copyUpTo = (end: number): void => {
    for (; at < end; at++) {
      keys.push(table.keys[at]!)
      values.push(table.values[at]!)
    }
  }
  for (const key of [...writes.keys()].sort()) {
    copyUpTo(lowerBound(table.keys, key))
    if (table.keys[at] === key) at++
    const value = writes.get(key)
    if (value === undefined) continue
    keys.push(key)
    values.push(value)
  }
  copyUpTo(table.keys.length)
  return { keys, values }
}
