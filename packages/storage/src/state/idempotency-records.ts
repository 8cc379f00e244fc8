import type { Clock, Key, RangeId, ReplicaId, Version } from '@cordillera/base'
import {
  decodeIdempotencyRecord,
  encodeIdempotencyRecord,
  type IdempotencyRecord,
  spanContains,
} from '@cordillera/ranges'
import { IDEMPOTENCY_RECORDS, idempotencyKey, readIdempotencyKey } from './engine-keys.js'
import type { LiveReplica } from './replica-catalog.js'
import type { EngineBatch, StateEngine } from './state-engine.js'
import type { Writers } from './writers.js'

/**
 * Outcomes of requests with an idempotency key. Records applied since the last flush are in memory.
 * All others are only in the engine.
 *
 * Log entries say which records have expired, so replicas need not delete them at the same time. A
 * record can be deleted once its replica has durably applied an entry that says that it has
 * expired. No later entry needs it then, even after a restart.
 */
export class IdempotencyRecords {
  readonly #engine: StateEngine
  #active = new AppliedRecords()
  #frozen: AppliedRecords | undefined
  #earliest: Version = Number.POSITIVE_INFINITY

  static async open(engine: StateEngine): Promise<IdempotencyRecords> {
    const records = new IdempotencyRecords(engine)
    if ((await records.#rows(IDEMPOTENCY_RECORDS.start, 1)).length > 0) records.onPut(0)
    return records
  }

  private constructor(engine: StateEngine) {
    this.#engine = engine
  }

  /** Memory held by records that are not flushed yet: an estimate. */
  get bytes(): number {
    return this.#active.bytes + (this.#frozen?.bytes ?? 0)
  }

  /**
   * The creation time of the oldest record in the engine, or an earlier one. Infinity if there are
   * no records.
   */
  get earliest(): Version {
    return this.#earliest
  }

  find(key: Key, id: string): IdempotencyRecord | undefined {
    const applied = this.#active.find(key, id) ?? this.#frozen?.find(key, id)
    if (applied !== undefined) return applied
    const row = this.#engine.get(idempotencyKey(key, id))
    return row === undefined ? undefined : decodeIdempotencyRecord(key, id, row)
  }

  add(rangeId: RangeId, records: readonly IdempotencyRecord[]): void {
    for (const record of records) this.#active.add(rangeId, record)
  }

  /** Begins the next cut: {@link feed} writes what was added before, until {@link settle}. */
  cut(): void {
    this.#frozen = this.#active
    this.#active = new AppliedRecords()
  }

  /**
   * Adds the records of some or all ranges of the cut to the batch. Each turn of the event loop
   * writes a few hundred, or twice as many as were applied since the last turn.
   */
  async feed(batch: EngineBatch, clock: Clock, ranges?: readonly RangeId[]): Promise<void> {
    let fed = 0
    let slice = RECORDS_AT_ONCE
    for (const record of this.#frozen?.of(ranges) ?? []) {
      batch.put(idempotencyKey(record.key, record.id), encodeIdempotencyRecord(record))
      this.onPut(record.madeAt)
      if (++fed < slice) continue
      const { count } = this.#active
      await new Promise<void>((resolve) => clock.defer(resolve))
      fed = 0
      slice = Math.max(RECORDS_AT_ONCE, 2 * (this.#active.count - count))
    }
  }

  /** The cut is durable in the engine. */
  settle(): void {
    this.#frozen = undefined
  }

  /** Notes that the engine has a record from this time or later. */
  onPut(madeAt: Version): void {
    if (madeAt < this.#earliest) this.#earliest = madeAt
  }

  /**
   * Deletes some expired records, beginning where the last call ended. Runs as a task of the
   * writers. `waiting` gets a key of every range with older records than `tenMinutesAgo` that
   * cannot be deleted yet. These ranges must first apply and flush an entry that says that the
   * records have expired.
   */
  async collect(
    writers: Writers,
    replicas: readonly LiveReplica[],
    tenMinutesAgo: Version,
    from: Key | undefined,
  ): Promise<{ readonly waiting: readonly Key[]; readonly next: Key | undefined }> {
    if (from === undefined) this.#earliest = Number.POSITIVE_INFINITY
    const rows = await this.#rows(from ?? IDEMPOTENCY_RECORDS.start, ROWS_AT_ONCE)
    const waiting = new Map<ReplicaId, Key>()
    const batch = this.#engine.batch()
    let removed = 0
    let replica: LiveReplica | undefined
    for (const [engineKey, row] of rows) {
      const { key, id } = readIdempotencyKey(engineKey)
      const { madeAt } = decodeIdempotencyRecord(key, id, row)
      if (madeAt <= tenMinutesAgo) {
        if (replica === undefined || !spanContains(replica.descriptor, key))
          replica = replicas.find(({ descriptor }) => spanContains(descriptor, key))
        if (replica !== undefined && madeAt <= replica.flushedTenMinutesAgo) {
          batch.delete(engineKey)
          removed++
          continue
        }
        if (replica !== undefined) waiting.set(replica.replicaId, key)
      }
      this.onPut(madeAt)
    }
    if (removed > 0) await writers.write(batch)
    const next = rows.length < ROWS_AT_ONCE ? undefined : `${rows[rows.length - 1]![0]}\x00`
    return { waiting: [...waiting.values()], next }
  }

  async #rows(start: Key, count: number): Promise<readonly (readonly [Key, Uint8Array])[]> {
    const snapshot = this.#engine.snapshot()
    const iterator = snapshot.iterate({ start, end: IDEMPOTENCY_RECORDS.end, reverse: false })
    try {
      return await iterator.next(count)
    } finally {
      await iterator.close()
      await snapshot.close()
    }
  }
}

const RECORDS_AT_ONCE = 256
const ROWS_AT_ONCE = 2_000
/** Memory that a record takes, without its key. */
const RECORD_BYTES = 256

/** Records that were applied between two cuts. */
class AppliedRecords {
  bytes = 0
  readonly #all = new Map<string, IdempotencyRecord>()
  readonly #byRange = new Map<RangeId, IdempotencyRecord[]>()

  get count(): number {
    return this.#all.size
  }

  find(key: Key, id: string): IdempotencyRecord | undefined {
    return this.#all.size === 0 ? undefined : this.#all.get(id + key)
  }

  add(rangeId: RangeId, record: IdempotencyRecord): void {
    this.#all.set(record.id + record.key, record)
    const ofRange = this.#byRange.get(rangeId)
    if (ofRange === undefined) this.#byRange.set(rangeId, [record])
    else ofRange.push(record)
    this.bytes += RECORD_BYTES + record.key.length
  }

  /** Records of some ranges, or of all. */
  *of(ranges: readonly RangeId[] | undefined): Iterable<IdempotencyRecord> {
    for (const rangeId of ranges ?? this.#byRange.keys()) yield* this.#byRange.get(rangeId) ?? []
  }
}
