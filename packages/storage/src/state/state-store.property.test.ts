import { Buffer } from 'node:buffer'
import { isPromise, type Key, PROTOCOL_NEWEST, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import {
  type Descriptor,
  type IdempotencyRecord,
  MvccWrite,
  SafePoint,
  type ScanPage,
  type ScanPlan,
  type Span,
  TIMESTAMPS_PER_MS,
  type VersionedValue,
} from '@cordillera/ranges'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { OverlayDisk } from '../disk/overlay-disk.js'
import { HISTORY } from './engine/engine-keys.js'
import { MemoryEngine } from './engine/memory-engine.js'
import { firstRows } from './engine/read-rows.js'
import { StateStore } from './state-store.js'

/**
 * Runs random writes, reads, splits, merges, flushes and crashes against a naive model.
 *
 * - Every read and scan matches the twin as of the call, including expiry.
 * - A crash loses no acknowledged flush. Data and dedup tables match the recovered indexes.
 * - All replicas recover to the same moment, unless flushes are written in parts.
 * - Both halves of a split survive a crash, or neither does.
 */
type Row = { readonly version: number; readonly value: string }
/** Key, value, version and expiry (0 for never). */
type Written = readonly [Key, string | null, number, number]
/** Every version of every key, oldest first; null is a deletion. */
type Twin = Map<Key, { readonly version: number; readonly value: string | null; readonly expiresAt: number }[]>
type Read = ReturnType<StateStore['read']>
type Writes = readonly Written[]
/** `right` is the other replica of a split or merge. `ageMs` is `tenMinutesAgo` afterwards. */
interface Applied {
  readonly writes: Writes
  readonly right?: number
  readonly ageMs: number
}
interface Model {
  readonly start: Key
  end: Key | null
  /** The index and `ageMs` at the start of the log. */
  readonly base: number
  readonly baseAgeMs: number
  readonly log: Applied[]
}
type Step =
  | { readonly kind: 'merge'; readonly replica: number }
  | { readonly kind: 'split'; readonly replica: number; readonly key: number }
  | { readonly kind: 'apply'; readonly replica: number; readonly writes: readonly Chosen[] }
  | { readonly kind: 'flush' | 'collect' | 'crash' | 'kill' }
  | { readonly kind: 'turns'; readonly count: number }
  | { readonly kind: 'get'; readonly key: number; readonly back: number }
  | { readonly kind: 'slow-reads'; readonly back: number; readonly delayMs: number }
  | { readonly kind: 'safe-point'; readonly back: number; readonly held: readonly [number, number] }
  | { readonly kind: 'scan'; readonly scan: ScanSpec }
/** Key, value and lifetime in versions (0 for unlimited). */
type Chosen = readonly [number, string | null, number]
interface ScanSpec {
  readonly start: number
  readonly end: number | null
  readonly reverse: boolean
  readonly limit: number
  readonly bytesMax: number
  readonly values: boolean
  /** How many versions to look back, or null for the newest. */
  readonly back: number | null
}

/** Keys of three adjacent ranges; few, so that they are overwritten. */
const KEYS: Key[] = []
for (const prefix of ['a', 'm\x00', 'm\xff']) for (let i = 0; i < 8; i++) KEYS.push(`${prefix}${i}`)
const BOUNDS: readonly (Key | null)[] = ['', 'm', 'm\x80', null]

const descriptors: Descriptor[] = [1, 2, 3].map((id) => ({
  rangeId: id,
  start: BOUNDS[id - 1]!,
  end: BOUNDS[id]!,
  epoch: { version: 1, confVersion: 1 },
  replicas: [{ replicaId: id, nodeId: 1, type: 'voter' }],
}))

const lifetime = fc.oneof(fc.constant(0), fc.integer({ min: 1, max: 28 }))
const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 1,
    arbitrary: fc.record({ kind: fc.constant('slow-reads' as const), back: fc.nat(20), delayMs: fc.nat(20) }),
  },
  {
    weight: 8,
    arbitrary: fc.record({
      kind: fc.constant('apply' as const),
      replica: fc.nat(),
      writes: fc.array(fc.tuple(fc.nat(7), fc.option(fc.string({ maxLength: 5 })), lifetime), { maxLength: 4 }),
    }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('split' as const), replica: fc.nat(), key: fc.nat(23) }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('merge' as const), replica: fc.nat() }) },
  { weight: 3, arbitrary: fc.record({ kind: fc.constant('flush' as const) }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('collect' as const) }) },
  { weight: 4, arbitrary: fc.record({ kind: fc.constant('turns' as const), count: fc.integer({ min: 1, max: 8 }) }) },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constant('get' as const), key: fc.nat(KEYS.length - 1), back: fc.nat(40) }),
  },
  {
    weight: 2,
    arbitrary: fc.record({
      kind: fc.constant('safe-point' as const),
      back: fc.nat(40),
      held: fc.tuple(fc.nat(23), fc.nat(23)),
    }),
  },
  {
    weight: 4,
    arbitrary: fc.record({
      kind: fc.constant('scan' as const),
      scan: fc.record({
        start: fc.nat(KEYS.length),
        end: fc.option(fc.nat(KEYS.length)),
        reverse: fc.boolean(),
        limit: fc.integer({ min: 1, max: 30 }),
        bytesMax: fc.integer({ min: 0, max: 120 }),
        values: fc.boolean(),
        back: fc.option(fc.nat(40)),
      }),
    }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constantFrom('crash' as const, 'kill' as const) }) },
)

/** Every expiring write also gets an idempotency record. */
function recordsOf(writes: Writes): IdempotencyRecord[] {
  return writes.flatMap(([key, value, version, expiresAt]) => {
    if (value === null || expiresAt === 0) return []
    const id = String(value.length).padStart(16)
    return [{ key, id, fingerprint: id, outcome: version, madeAt: version }]
  })
}

class StoreModel {
  readonly clock = new ManualClock()
  #engine: MemoryEngine
  #store!: StateStore
  readonly #memoryBytesMax: number
  readonly #flushPartBytesMax: number
  /** Everything ever applied and not lost, by replica. */
  readonly #models = new Map<number, Model>()
  /** Replicas that were merged away. */
  readonly #gone = new Map<number, Model>()
  #lastId = 3
  #twin: Twin = new Map()
  #version = 0
  /** The applied indexes of all replicas at every moment since the last crash. */
  #moments = new Set<string>()
  /** The result of the last flush. */
  #acknowledged: ReadonlyMap<number, number> = new Map()
  #wrong: unknown
  #isCrashing = false
  readonly #reads: [Read, expected: Row | undefined][] = []
  /** Running scans and their expected results. */
  #scans: { readonly result: Promise<ScanPage>; readonly expected: ScanPage }[] = []

  constructor(writeDelayMs: number, memoryBytesMax: number, flushPartBytesMax: number) {
    this.#engine = new MemoryEngine({ clock: this.clock, writeDelayMs })
    this.#memoryBytesMax = memoryBytesMax
    this.#flushPartBytesMax = flushPartBytesMax
    for (const [i, { start, end }] of descriptors.entries()) {
      this.#models.set(i + 1, { start, end, base: 0, baseAgeMs: 0, log: [] })
    }
    this.#moments.add(textOf(new Map([1, 2, 3].map((id) => [id, 0]))))
  }

  async open(): Promise<void> {
    const options = {
      engine: this.#engine,
      disk: new OverlayDisk(),
      clock: this.clock,
      logger: silentLogger,
      memoryBytesMax: this.#memoryBytesMax,
      flushPartBytesMax: this.#flushPartBytesMax,
    }
    this.#store = await this.clock.run(StateStore.open(options))
    if (this.#store.replicas.size > 0) return
    const applied = { index: 0, term: 0 }
    const added = descriptors.map((descriptor, i) => ({ replicaId: i + 1, descriptor, applied }))
    await this.clock.run(this.#store.replicaRecords.create(added))
  }

  async run(steps: readonly Step[]): Promise<void> {
    await this.open()
    for (const each of steps) await this.#take(each)
    await this.#finishReads()
    await this.clock.run(this.#store.flush())
    await this.#collectAll()
    for (const { appliedIndex, flushedIndex } of this.#store.replicas.values()) expect(flushedIndex).toBe(appliedIndex)
    await this.#crash('crash')
    expect(this.#wrong).toBeUndefined()
    expect(this.#engine.openSnapshots).toBe(0)
  }

  /** With the safe point ahead of everything, the history is empty after a flush. */
  async #collectAll(): Promise<void> {
    this.#store.advanceSafePoint(SafePoint.of(this.#version + 1))
    this.#apply(1, [])
    await this.clock.run(this.#store.flush())
    expect(await this.clock.run(firstRows(this.#engine, HISTORY, 1))).toEqual([])
    for (const key of KEYS) await this.#check(key, this.#version + 1)
    await this.#checkExpired()
    this.#checkRecords()
    this.#version += 50
    for (const id of this.#models.keys()) this.#apply(id, [])
    await this.clock.run(this.#store.flush())
    const { waiting } = await this.clock.run(this.#store.idempotency.collect(this.#version - 20))
    expect([waiting, this.#store.idempotency.earliest]).toEqual([[], Number.POSITIVE_INFINITY])
  }

  /** Checks that all expired keys are found, and leave the index once deleted. */
  async #checkExpired(): Promise<void> {
    const now = this.#version + 50
    const isExpired = (key: Key): boolean => {
      return rowAt(this.#twin, key, 0) !== undefined && rowAt(this.#twin, key, now) === undefined
    }
    const { keys } = await this.clock.run(this.#store.expiries.expiredKeys(now))
    expect(new Set(keys)).toEqual(new Set(KEYS.filter(isExpired)))
    for (const [id, { start, end }] of this.#models) {
      const keysHere = KEYS.filter((key) => key >= start && (end === null || key < end))
      const deleted = keysHere.flatMap((key, i): Chosen[] => (keys.includes(key) ? [[i, null, 0]] : []))
      this.#apply(id, deleted)
    }
    expect(await this.clock.run(this.#store.expiries.expiredKeys(now))).toEqual({ keys: [], next: undefined })
    await this.clock.run(this.#store.flush())
    expect(await this.clock.run(this.#store.expiries.expiredKeys(now))).toEqual({ keys: [], next: undefined })
    expect(this.#store.expiries.earliest).toBe(Number.POSITIVE_INFINITY)
  }

  async #take(each: Step): Promise<void> {
    if (each.kind === 'apply') this.#apply(this.#idAt(each.replica), each.writes)
    else if (each.kind === 'split') this.#split(this.#idAt(each.replica), KEYS[each.key]!)
    else if (each.kind === 'merge') this.#merge(this.#idAt(each.replica))
    else if (each.kind === 'get') {
      await this.#check(KEYS[each.key]!, this.#timestamp(each.back, spanOfKey(KEYS[each.key]!)))
      this.#checkRecords()
    } else if (each.kind === 'safe-point') this.#advanceSafePoint(each.back, each.held)
    else if (each.kind === 'slow-reads') this.#readSlowly(this.#timestamp(each.back), each.delayMs)
    else if (each.kind === 'scan') this.#scan(each.scan)
    else if (each.kind === 'flush') this.#flush()
    else if (each.kind === 'collect') this.#collectRecords()
    else if (each.kind === 'turns') for (let i = 0; i < each.count; i++) await this.clock.next()
    else await this.#crash(each.kind)
  }

  #idAt(at: number): number {
    const ids = [...this.#models.keys()]
    return ids[at % ids.length]!
  }

  #apply(id: number, chosen: readonly Chosen[]): void {
    const model = this.#models.get(id)!
    const keys = KEYS.filter((key) => key >= model.start && (model.end === null || key < model.end))
    const named: Writes =
      keys.length === 0
        ? []
        : chosen.map(([i, value, lives]): Written => {
            const version = ++this.#version
            return [keys[i % keys.length]!, value, version, lives === 0 ? 0 : version + lives]
          })
    const tenMinutesAgo = Math.max(0, this.#version - 20)
    model.log.push({
      writes: named,
      ageMs: Math.max(tenMinutesAgo, this.#store.replicas.get(id)!.metadata.dedupTable.tenMinutesAgo),
    })
    const writes = named.map(([key, value, version, expiresAt]) => {
      const ttlMs = expiresAt === 0 ? undefined : (expiresAt - version) / TIMESTAMPS_PER_MS
      return MvccWrite.of(key, version, value === null ? undefined : Buffer.from(value), ttlMs)
    })
    const replica = this.#store.replicas.get(id)!
    replica.metadata.dedupTable.advance(tenMinutesAgo)
    this.#store.apply(replica, lastIndex(model), 1, writes, replica.descriptor, recordsOf(named))
    play(this.#twin, named)
    this.#moments.add(textOf(this.#indexes()))
  }

  /** Checks that every unexpired record is found. */
  #checkRecords(): void {
    this.#engine.isSlow = false
    const entries = [...this.#models.values(), ...this.#gone.values()].flatMap(({ log }) => log)
    const writes = entries.flatMap((one) => one.writes).sort(([, , one], [, , other]) => one - other)
    const last = new Map(recordsOf(writes).map((record) => [record.id + record.key, record]))
    for (const [id, { start, end }] of this.#models) {
      const { tenMinutesAgo } = this.#store.replicas.get(id)!.metadata.dedupTable
      for (const record of last.values()) {
        if (record.key < start || (end !== null && record.key >= end)) continue
        const found = this.#store.idempotency.find(record.key, record.id) as IdempotencyRecord | undefined
        const isNeeded = record.madeAt > tenMinutesAgo
        if ((isNeeded || found !== undefined) && found?.outcome !== record.outcome) expect(found).toEqual(record)
      }
    }
  }

  #collectRecords(): void {
    const store = this.#store
    store.idempotency.collect(this.#version - 20).catch((error) => {
      if (store === this.#store && !this.#isCrashing) this.#wrong ??= error
    })
  }

  #split(id: number, key: Key): void {
    const model = this.#models.get(id)!
    if (key <= model.start || (model.end !== null && key >= model.end)) return
    const right = ++this.#lastId
    const replica = this.#store.replicas.get(id)!
    const { descriptor } = replica
    const epoch = { version: descriptor.epoch.version + 1, confVersion: 1 }
    const { tenMinutesAgo: ageMs } = replica.metadata.dedupTable
    model.log.push({ writes: [], right, ageMs })
    this.#models.set(right, { start: key, end: model.end, base: 1, baseAgeMs: ageMs, log: [] })
    const left = { ...descriptor, end: key, epoch }
    const half = { ...descriptor, rangeId: right, start: key, epoch }
    const created = { replicaId: right, descriptor: half, applied: { index: 1, term: 1 } }
    const state = this.#store.applySplit(replica, lastIndex(model), 1, left, created)
    model.end = key
    expect(state.metadata.encode(PROTOCOL_NEWEST)).toEqual(replica.metadata.encode(PROTOCOL_NEWEST))
    expect(this.#store.replicaRecords.mayCreate(right)).toBe(false)
    this.#moments.add(textOf(this.#indexes()))
  }

  /** Merges with the right neighbour, if that has been flushed. */
  #merge(id: number): void {
    const model = this.#models.get(id)!
    const [right] = [...this.#models].find(([, { start }]) => start === model.end) ?? []
    if (right === undefined) return
    const [left, absorbed] = [this.#store.replicas.get(id)!, this.#store.replicas.get(right)!]
    if (absorbed.flushedIndex === 0 && right > descriptors.length) return
    const ageMs = Math.max(left.metadata.dedupTable.tenMinutesAgo, absorbed.metadata.dedupTable.tenMinutesAgo)
    model.log.push({ writes: [], right, ageMs })
    const version = Math.max(left.descriptor.epoch.version, absorbed.descriptor.epoch.version) + 1
    const whole = { ...left.descriptor, end: absorbed.descriptor.end, epoch: { version, confVersion: 1 } }
    this.#store.applyMerge(left, lastIndex(model), 1, whole, absorbed)
    model.end = whole.end
    this.#gone.set(right, this.#models.get(right)!)
    this.#models.delete(right)
    expect([this.#store.replicaRecords.mayCreate(right), this.#store.replicas.has(right)]).toEqual([false, false])
    this.#moments.add(textOf(this.#indexes()))
  }

  /** Leaves the keys between two indexes where they are. Half of these spans are empty. */
  #advanceSafePoint(back: number, [from, to]: readonly [number, number]): void {
    const held = { start: KEYS[from]!, end: KEYS[to]! }
    this.#store.advanceSafePoint(SafePoint.of(this.#timestamp(back)).holding(0, [held]))
  }

  /** A timestamp at or above the safe point of the span. */
  #timestamp(back: number, span: Span = { start: '', end: null }): number {
    return Math.max(1, this.#store.safePoint.highestIn(span), this.#version + 1 - back)
  }

  #flush(): void {
    const store = this.#store
    const before = this.#indexes()
    const onFlushed = (flushed: ReadonlyMap<number, number>): void => {
      if (store !== this.#store) return
      this.#acknowledged = flushed
      for (const [id, index] of before) {
        if (index > (flushed.get(id) ?? index)) this.#wrong ??= 'a flush missed applied entries'
      }
      // Ignore right halves that were created after the flush started.
      const indexes = new Map([...flushed].filter(([id, index]) => id <= descriptors.length || index > 0))
      if (!this.#wasMoment(indexes)) this.#wrong ??= 'a flush mixed different moments'
    }
    store.flush().then(onFlushed, (error) => {
      // A flush may fail if its engine has crashed.
      if (store === this.#store && !this.#isCrashing) this.#wrong ??= error
    })
  }

  async #crash(how: 'crash' | 'kill'): Promise<void> {
    await this.#finishReads()
    this.#isCrashing = true
    this.#engine = how === 'crash' ? this.#engine.crash() : this.#engine.kill()
    await this.open()
    this.#isCrashing = false
    const recovered = this.#indexes()
    if (this.#flushPartBytesMax > 0) expect(this.#moments).toContain(textOf(recovered))
    else this.#expectPartialFlush(recovered)
    for (const [id, index] of this.#acknowledged) {
      if (index > 0 && !this.#gone.has(id)) expect(recovered.get(id)).toBeGreaterThanOrEqual(index)
    }
    for (const [id, model] of [...this.#models, ...this.#gone]) {
      const isThere = recovered.has(id)
      const wasLost = !isThere && this.#models.delete(id)
      if (!isThere) continue
      // Any merge of this replica was lost.
      this.#gone.delete(id)
      this.#models.set(id, model)
      expect(wasLost).toBe(false)
    }
    const entries: Applied[] = [...this.#gone.values()].flatMap(({ log }) => log)
    for (const [id, model] of this.#models) {
      const { descriptor, flushedIndex, appliedIndex, metadata } = this.#store.replicas.get(id)!
      expect(flushedIndex).toBe(appliedIndex)
      model.log.length = appliedIndex - model.base
      model.end = descriptor.end
      expect(descriptor.start).toBe(model.start)
      expect(metadata.dedupTable.tenMinutesAgo).toBe(model.log.at(-1)?.ageMs ?? model.baseAgeMs)
      entries.push(...model.log)
    }
    this.#twin = new Map()
    const writes = entries.flatMap((one) => one.writes)
    play(
      this.#twin,
      writes.sort(([, , one], [, , other]) => one - other),
    )
    this.#moments = new Set([textOf(recovered)])
    this.#acknowledged = recovered
    for (const key of KEYS) await this.#check(key, this.#timestamp(20, spanOfKey(key)))
    this.#checkRecords()
    for (const back of [null, 0, 20]) {
      this.#scan({ start: 0, end: null, reverse: false, limit: 100, bytesMax: 10_000, values: true, back })
    }
    await this.#finishReads()
  }

  /** After a partial flush, indexes may be from different moments, but the set of ids may not. */
  #expectPartialFlush(recovered: ReadonlyMap<number, number>): void {
    const moments = [...this.#moments].map((moment) => moment.split(' '))
    const ids = [...recovered.keys()]
    expect(
      moments.some(
        (places) =>
          places.length === ids.length && ids.every((id) => places.some((place) => place.startsWith(`${id}:`))),
      ),
    ).toBe(true)
    for (const [id, index] of recovered) expect(moments.flat()).toContain(`${id}:${index}`)
  }

  /** Whether the indexes all held at one moment, ignoring replicas merged away since. */
  #wasMoment(indexes: ReadonlyMap<number, number>): boolean {
    const isOf = (moment: string): boolean => {
      const places = moment.split(' ').map((place) => place.split(':').map(Number) as [number, number])
      return textOf(new Map(places.filter(([id]) => indexes.has(id) || !this.#gone.has(id)))) === textOf(indexes)
    }
    return [...this.#moments].some(isOf)
  }

  #indexes(): Map<number, number> {
    return new Map(Array.from(this.#store.replicas, ([id, { appliedIndex }]) => [id, appliedIndex]))
  }

  async #check(key: Key, at: number): Promise<void> {
    expect(readableRow(this.#store.get(key))).toEqual(rowAt(this.#twin, key, 0))
    const now = this.#version + 1
    expect(readableRow(await this.#found(this.#store.getAt(key, now)))).toEqual(rowAt(this.#twin, key, now))
    const expected = rowAt(this.#twin, key, at)
    expect(readableRow(await this.#found(this.#store.getAt(key, at)))).toEqual(expected)
  }

  #found(read: Read): Read {
    return isPromise(read) ? this.clock.run(read) : read
  }

  /** Leaves the reads running, and the engine slow until the next check of records. */
  #readSlowly(at: number, delayMs: number): void {
    this.#engine.isSlow = true
    this.#engine.readDelayMs = () => delayMs
    for (const key of KEYS) {
      this.#reads.push([this.#store.read(key), rowAt(this.#twin, key, 0)])
      this.#reads.push([this.#store.getAt(key, at), rowAt(this.#twin, key, at)])
    }
    this.#engine.readDelayMs = () => 0
  }

  #scan(spec: ScanSpec): void {
    const span = { start: KEYS[spec.start] ?? '\xff', end: spec.end === null ? null : (KEYS[spec.end] ?? '\xff') }
    const request: ScanPlan = { ...spec, ...span, at: spec.back === null ? 0 : this.#timestamp(spec.back, span) }
    this.#scans.push({ result: this.#store.scan(request), expected: naiveScan(this.#twin, request) })
  }

  async #finishReads(): Promise<void> {
    for (const { result, expected } of this.#scans)
      expect(readable(await this.clock.run(result))).toEqual(readable(expected))
    this.#scans = []
    for (const [read, row] of this.#reads.splice(0)) expect(readableRow(await this.#found(read))).toEqual(row)
  }
}

function spanOfKey(key: Key): Span {
  return { start: key, end: `${key}\0` }
}

function lastIndex({ base, log }: Model): number {
  return base + log.length
}

function textOf(indexes: ReadonlyMap<number, number>): string {
  return [...indexes]
    .sort(([a], [b]) => a - b)
    .map(([id, index]) => `${id}:${index}`)
    .join(' ')
}

function play(twin: Twin, writes: Writes): void {
  for (const [key, value, version, expiresAt] of writes) {
    const versions = twin.get(key)
    if (versions === undefined) twin.set(key, [{ version, value, expiresAt }])
    else versions.push({ version, value, expiresAt })
  }
}

function rowAt(twin: Twin, key: Key, at: number): Row | undefined {
  const row = twin.get(key)?.findLast(({ version }) => at === 0 || version <= at)
  if (row === undefined || row.value === null) return undefined
  const isExpired = at > 0 && row.expiresAt > 0 && row.expiresAt <= at
  return isExpired ? undefined : { version: row.version, value: row.value }
}

function readableRow(found: VersionedValue | undefined): Row | undefined {
  return found && { version: found.version, value: Buffer.from(found.value).toString() }
}

function naiveScan(twin: Twin, request: ScanPlan): ScanPage {
  const { start, end, reverse, limit, bytesMax, values } = request
  const inside: [Key, Row][] = []
  for (const key of twin.keys()) {
    const row = key >= start && (end === null || key < end) ? rowAt(twin, key, request.at) : undefined
    if (row !== undefined) inside.push([key, row])
  }
  inside.sort(([a], [b]) => (a < b ? -1 : 1))
  if (reverse) inside.reverse()
  const entries = []
  let bytes = 0
  for (const [key, { version, value }] of inside) {
    const returned = Buffer.from(values ? value : '')
    bytes += key.length + returned.length
    if (entries.length > 0 && (entries.length === limit || bytes > bytesMax)) break
    entries.push({ key, version, value: returned })
  }
  return { entries, more: entries.length < inside.length }
}

function readable({ entries, more }: ScanPage): unknown {
  return { rows: entries.map(({ key, version, value }) => `${key}@${version}=${Buffer.from(value)}`), more }
}

describe('a store under random operations', () => {
  it('matches a naive model, before and after every crash', async () => {
    const history = fc.array(step, { maxLength: 120, size: 'max' })
    await fc.assert(
      fc.property(
        history,
        fc.nat(4),
        fc.constantFrom(0, 600, 1 << 20),
        fc.constantFrom(0, 1 << 20),
        async (steps, delayMs, memoryBytesMax, flushPartBytesMax) => {
          await new StoreModel(delayMs, memoryBytesMax, flushPartBytesMax).run(steps)
        },
      ),
      { numRuns: 600 },
    )
  }, 120_000)

  it('flushes the newer idempotency record when a merge has moved its key', async () => {
    await new StoreModel(0, 0, 0).run([
      { kind: 'split', replica: 0, key: 1 },
      { kind: 'flush' },
      { kind: 'apply', replica: 0, writes: [[0, '', 1]] },
      { kind: 'apply', replica: 3, writes: [[2, 'older', 1]] },
      { kind: 'turns', count: 3 },
      { kind: 'merge', replica: 0 },
      { kind: 'apply', replica: 0, writes: [[3, 'newer', 1]] },
    ])
  })
})
