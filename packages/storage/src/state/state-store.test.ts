import { Buffer } from 'node:buffer'
import { type Key, silentLogger } from '@cordillera/base'
import { type Descriptor, type ScanPlan, Write } from '@cordillera/ranges'
import { describe, expect, it } from 'vitest'
import { dataKey, dedupKey, replicaRecordKey, STORE_RECORD_KEY } from './engine-keys.js'
import type { FlushSample } from './flusher.js'
import { MemoryEngine } from './memory-engine.js'
import type { ReplicaState } from './replica-catalog.js'
import { StateStore } from './state-store.js'
import { ManualClock } from './testing/manual-clock.js'

/** A store with replica 1 for `[a, m)` and replica 2 for `[m, ∞)`. */
class Bench {
  readonly clock = new ManualClock()
  readonly samples: FlushSample[] = []
  engine: MemoryEngine
  store!: StateStore

  constructor(writeDelayMs = 0) {
    this.engine = new MemoryEngine({ clock: this.clock, writeDelayMs })
  }

  static async start(writeDelayMs = 0): Promise<Bench> {
    const bench = new Bench(writeDelayMs)
    await bench.open()
    await bench.clock.until(
      bench.store.createReplicas([
        { replicaId: 1, descriptor: descriptor(1, 'a', 'm'), applied: { index: 0, term: 0 } },
        { replicaId: 2, descriptor: descriptor(2, 'm', null), applied: { index: 5, term: 1 } },
      ]),
    )
    return bench
  }

  async open(memoryBytesMax = 1 << 20, flushPartBytesMax = 1 << 20): Promise<void> {
    const { engine, clock } = this
    const onFlush = (sample: FlushSample): number => this.samples.push(sample)
    this.store = await this.clock.until(
      StateStore.open({ engine, clock, logger: silentLogger, memoryBytesMax, flushPartBytesMax, onFlush }),
    )
  }

  async reopen(memoryBytesMax?: number, flushPartBytesMax?: number): Promise<void> {
    await this.clock.until(this.store.close())
    this.engine = this.engine.reopen()
    await this.open(memoryBytesMax, flushPartBytesMax)
  }

  /** Applies enough entries that each replica is flushed in its own part. */
  static async startWithTwoParts(): Promise<Bench> {
    const bench = await Bench.start()
    await bench.reopen(1 << 20, 1000)
    for (let i = 0; i < 300; i++) bench.apply(1, { [`b${i}`]: 'x' })
    for (let i = 0; i < 300; i++) bench.apply(2, { [`z${i}`]: 'x' })
    return bench
  }

  async crash(): Promise<void> {
    this.engine = this.engine.crash()
    await this.open()
  }

  replica(id: number): ReplicaState {
    return this.store.replicas.get(id)!
  }

  /** Applies one entry: `key: value`, null to delete. */
  apply(id: number, values: Record<Key, string | null>): void {
    const replica = this.replica(id)
    const version = replica.appliedIndex + 1
    const writes = Object.entries(values).map(([key, value]) =>
      Write.of(key, version, value === null ? undefined : Buffer.from(value)),
    )
    replica.dedupTable.advance(version)
    this.store.apply(replica, version, 3, writes)
  }

  flush(): Promise<ReadonlyMap<number, number>> {
    return this.clock.until(this.store.flush())
  }

  get(key: Key): string | undefined {
    return text(this.store.get(key)?.value)
  }

  async scan(request: Partial<ScanPlan> = {}): Promise<{ entries: string[]; more: boolean }> {
    return readable(await this.clock.until(this.store.scan({ ...everything, ...request })))
  }
}

const everything: ScanPlan = {
  start: '',
  end: null,
  at: 0,
  reverse: false,
  limit: 1000,
  bytesMax: 1 << 20,
  values: true,
}

function descriptor(rangeId: number, start: Key, end: Key | null): Descriptor {
  const replicas = [{ replicaId: rangeId, nodeId: 1, type: 'voter' as const }]
  return { rangeId, start, end, epoch: { version: 1, confVersion: 1 }, replicas }
}

function text(value: Uint8Array | undefined): string | undefined {
  return value === undefined ? undefined : Buffer.from(value).toString()
}

function readable({ entries, more }: Awaited<ReturnType<StateStore['scan']>>): { entries: string[]; more: boolean } {
  return { entries: entries.map(({ key, version, value }) => `${key}@${version}=${text(value)}`), more }
}

it('flushes faster than new writes arrive', async () => {
  const bench = await Bench.start()
  const applyMany = (turn: number): void => {
    const values = Object.fromEntries(Array.from({ length: 1000 }, (_, i) => [`b${turn}-${i}`, 'x']))
    bench.apply(1, values)
  }
  for (let turn = 0; turn < 10; turn++) applyMany(turn)
  const bytes = bench.store.unflushedBytes
  let isOver = false
  const flush = bench.store.flush().then(() => {
    isOver = true
  })
  const everyTurn = (turn: number): void => {
    if (isOver) return
    applyMany(turn)
    bench.clock.defer(() => everyTurn(turn + 1))
  }
  bench.clock.defer(() => everyTurn(10))
  await bench.clock.until(flush)
  expect(bench.store.unflushedBytes).toBeLessThan(bytes)
})

it('evicts cached entries for new writes, and reports when memory is full', async () => {
  const bench = await Bench.start()
  await bench.reopen(10_000)
  const value = 'x'.repeat(1000)
  for (let i = 0; i < 5; i++) bench.apply(1, { [`b${i}`]: value })
  await bench.flush()
  const readsOf = (key: Key): number => {
    const { engineReads } = bench.store.stats
    expect(bench.get(key)).toBe(value)
    return bench.store.stats.engineReads - engineReads
  }
  expect(readsOf('b0')).toBe(0)
  for (let i = 5; i < 11; i++) bench.apply(1, { [`b${i}`]: value })
  expect(readsOf('b0')).toBe(1)
  expect(bench.store.isFull).toBe(false)
  for (let i = 11; i < 15; i++) bench.apply(1, { [`b${i}`]: value })
  expect(bench.store.isFull).toBe(true)
  await bench.flush()
  expect(bench.store.isFull).toBe(false)
})

it('finds all expired keys and idempotency records when the engine returns short chunks', async () => {
  const bench = await Bench.start()
  const keys = ['b', 'c', 'd']
  const id = 'x'.repeat(16)
  const writes = keys.map((key) => Write.of(key, 1, Buffer.from('x'), 1))
  const records = keys.map((key) => ({ key, id, fingerprint: id, outcome: 1, madeAt: 1 }))
  bench.store.apply(bench.replica(1), 1, 3, writes, undefined, records)
  bench.apply(1, {})
  await bench.flush()

  // LevelDB also limits a chunk by its bytes.
  const open = bench.engine.snapshot.bind(bench.engine)
  bench.engine.snapshot = () => {
    const { iterate, close } = open()
    return {
      close,
      iterate: (span) => {
        const iterator = iterate(span)
        return { next: () => iterator.next(1), close: () => iterator.close() }
      },
    }
  }
  expect.soft(await bench.clock.until(bench.store.expiredKeys(1e12))).toEqual({ keys, next: undefined })
  await bench.clock.until(bench.store.collectIdempotencyRecords(2))
  expect(keys.filter((key) => bench.store.idempotencyRecordOf(key, id))).toEqual([])
})

describe('applied entries', () => {
  it('are visible at once and advance the applied index', async () => {
    const bench = await Bench.start()
    bench.apply(1, { b: 'one', c: '' })
    expect(bench.store.get('b')).toMatchObject({ version: 1 })
    expect([bench.get('b'), bench.get('c'), bench.get('d')]).toEqual(['one', '', undefined])
    bench.apply(1, { b: null })
    expect(bench.get('b')).toBeUndefined()
    expect(bench.replica(1)).toMatchObject({ appliedIndex: 2, appliedTerm: 3, flushedIndex: 0 })
    expect(bench.replica(2)).toMatchObject({ appliedIndex: 5, appliedTerm: 1, flushedIndex: 5 })
  })

  it('are rejected with a wrong index, term, span or replica', async () => {
    const { store, replica } = await Bench.start().then((bench) => ({ ...bench, replica: bench.replica(2) }))
    const write = [Write.of('z', 5, Buffer.from('x'))]
    expect(() => store.apply(replica, 5, 1, write)).toThrow('one behind the other')
    expect(() => store.apply(replica, 7, 1, write)).toThrow('one behind the other')
    expect(() => store.apply(replica, 6, 0, write)).toThrow('terms')
    expect(() => store.apply(replica, 6, 1, [Write.of('b', 6, undefined)])).toThrow('span')
    expect(() => store.apply({ ...replica }, 6, 1, write)).toThrow('one of this store')
    expect(replica.appliedIndex).toBe(5)
    expect(store.get('z')).toBeUndefined()
  })

  it('survive a crash up to the flushed index and no further', async () => {
    const bench = await Bench.start()
    bench.apply(1, { b: 'flushed', c: 'flushed' })
    bench.apply(2, {})
    expect(Object.fromEntries(await bench.flush())).toEqual({ 1: 1, 2: 6 })
    bench.apply(1, { b: 'lost', c: null, d: 'lost' })
    bench.apply(2, { z: 'lost' })
    await bench.crash()
    expect(bench.replica(1)).toMatchObject({ appliedIndex: 1, appliedTerm: 3, flushedIndex: 1 })
    expect(bench.replica(2)).toMatchObject({ appliedIndex: 6, flushedIndex: 6 })
    expect((await bench.scan()).entries).toEqual(['b@1=flushed', 'c@1=flushed'])
  })
})

describe('a flush', () => {
  it('excludes entries applied after it started', async () => {
    const bench = await Bench.start(10)
    for (let i = 0; i < 600; i++) bench.apply(1, { [`b${i}`]: 'cut' })
    const flush = bench.store.flush()
    await bench.clock.turn()
    expect(bench.store.flushing).toBe(true)
    bench.apply(1, { b0: 'later', b599: 'later', c: 'later' })
    bench.apply(2, { z: 'later' })
    expect([bench.get('b0'), bench.get('b1'), bench.get('z')]).toEqual(['later', 'cut', 'later'])
    expect(Object.fromEntries(await bench.clock.until(flush))).toEqual({ 1: 600, 2: 5 })
    expect(bench.samples.at(-1)).toMatchObject({ entries: 600, replicas: 1 })
    expect(bench.store.unflushedBytes).toBeGreaterThan(0)
    expect([bench.get('b0'), bench.get('b1'), bench.get('z')]).toEqual(['later', 'cut', 'later'])
    await bench.crash()
    expect([bench.get('b0'), bench.get('b599'), bench.get('c'), bench.get('z')]).toEqual([
      'cut',
      'cut',
      undefined,
      undefined,
    ])
    expect(bench.replica(1).appliedIndex).toBe(600)
  })

  it('yields to the event loop', async () => {
    const bench = await Bench.start()
    for (let i = 0; i < 2000; i++) bench.apply(1, { [`b${i}`]: 'x' })
    const flush = bench.store.flush()
    for (let turns = 0; turns < 2000 / 300; turns++) {
      expect(bench.engine.get(dataKey('b0'))).toBeUndefined()
      await bench.clock.turn()
    }
    await bench.clock.until(flush)
    expect(text(bench.engine.get(dataKey('b0')))).toContain('x')
  })

  it('is atomic despite a power failure at any point', async () => {
    for (let turns = 0; turns < 12; turns++) {
      const bench = await Bench.start()
      for (let i = 0; i < 700; i++) bench.apply(1, { [`b${i}`]: 'x' })
      bench.apply(2, { z: 'x' })
      let done = false
      const onFlushed = (): void => {
        done = true
      }
      // The crash may fail the flush.
      bench.store.flush().then(onFlushed, () => {})
      for (let i = 0; i < turns; i++) await bench.clock.turn()
      await bench.crash()
      const { entries } = await bench.scan({ values: false })
      expect(entries.length).toBe(done ? 701 : 0)
      expect([bench.replica(1).appliedIndex, bench.replica(2).appliedIndex]).toEqual(done ? [700, 6] : [0, 5])
    }
  })

  it('keeps each replica atomic when it is written in parts', async () => {
    const found = new Set<string>()
    for (let turns = 0; turns < 16; turns++) {
      const bench = await Bench.startWithTwoParts()
      bench.store.flush().catch(() => undefined)
      for (let i = 0; i < turns; i++) await bench.clock.turn()
      await bench.crash()
      const { entries } = await bench.scan({ values: false })
      const [one, two] = [bench.replica(1).appliedIndex, bench.replica(2).appliedIndex - 5]
      expect(entries.length).toBe(one + two)
      found.add(`${one} ${two}`)
    }
    expect([...found]).toEqual(['0 0', '300 0', '300 300'])
  })

  it('stops the store and leaves consistent replicas if a later part fails', async () => {
    const bench = await Bench.startWithTwoParts()
    const flush = bench.store.flush()
    flush.catch(() => undefined)
    while (bench.engine.get(dataKey('b0')) === undefined) await bench.clock.turn()
    bench.engine.failWrites(new Error('full'))
    await expect(bench.clock.until(flush)).rejects.toMatchObject({ code: 'DISK_FAILED' })
    expect(() => bench.store.get('b0')).toThrow('could not be written')
    await bench.crash()
    expect([bench.replica(1).appliedIndex, bench.replica(2).appliedIndex]).toEqual([300, 5])
    expect((await bench.scan()).entries.length).toBe(300)
  })

  it('counts its entries even without a cache', async () => {
    const bench = await Bench.start()
    await bench.reopen(0)
    for (let i = 0; i < 3000; i++) bench.apply(1, { [`b${i}`]: 'x' })
    await bench.flush()
    expect(bench.samples.at(-1)).toMatchObject({ entries: 3000, replicas: 1 })
  })

  it('is shared by all calls made during the previous one', async () => {
    const bench = await Bench.start(10)
    bench.apply(1, { b: '1' })
    const first = bench.store.flush()
    await bench.clock.turn()
    bench.apply(1, { b: '2' })
    const second = bench.store.flush()
    bench.apply(2, { z: '2' })
    const third = bench.store.flush()
    expect((await bench.clock.until(first)).get(1)).toBe(1)
    expect(Object.fromEntries(await bench.clock.until(third))).toEqual({ 1: 2, 2: 6 })
    expect(await second).toEqual(await third)
    expect(bench.store.stats.flushes).toBe(2)
  })

  it('writes nothing if nothing was applied', async () => {
    const bench = await Bench.start()
    bench.engine.failWrites(new Error('not to be written'))
    expect(Object.fromEntries(await bench.flush())).toEqual({ 1: 0, 2: 5 })
    expect(bench.store.stats.flushes).toBe(0)
  })

  it('stops the store on failure, and keeps earlier data', async () => {
    const bench = await Bench.start()
    bench.apply(1, { b: 'flushed' })
    await bench.flush()
    bench.apply(1, { b: 'unflushed' })
    bench.engine.failWrites(new Error('EIO'))
    const unflushed = bench.store.unflushedBytes
    const failed = expect.objectContaining({ code: 'DISK_FAILED', cause: new Error('EIO') })
    const waiting = bench.store.flush()
    await expect(bench.clock.until(waiting)).rejects.toEqual(failed)
    bench.engine.failWrites(undefined)
    await expect(bench.clock.until(bench.store.flush())).rejects.toEqual(failed)
    await expect(bench.clock.until(bench.store.scan(everything))).rejects.toEqual(failed)
    expect(() => bench.get('b')).toThrow(failed)
    expect(() => bench.apply(1, { b: 'x' })).toThrow(failed)
    await expect(bench.clock.until(bench.store.createReplicas([]))).rejects.toEqual(failed)
    expect(bench.store.unflushedBytes).toBe(unflushed)
    await bench.reopen()
    expect(bench.get('b')).toBe('flushed')
  })

  it('fails queued writes when it fails', async () => {
    const bench = await Bench.start(10)
    bench.apply(1, { b: 'x' })
    const flush = bench.store.flush()
    const created = bench.store.createReplica(descriptor(3, '', 'a'), 3, { index: 0, term: 0 })
    bench.engine.failWrites(new Error('EIO'))
    await expect(bench.clock.until(flush)).rejects.toMatchObject({ code: 'DISK_FAILED' })
    bench.engine.failWrites(undefined)
    await expect(bench.clock.until(created)).rejects.toMatchObject({ code: 'DISK_FAILED' })
    await bench.crash()
    expect([...bench.store.replicas.keys()]).toEqual([1, 2])
  })

  it('resets unflushedBytes, which includes overwritten values', async () => {
    const bench = await Bench.start()
    let before = 0
    for (let i = 0; i < 100; i++) {
      bench.apply(1, { b: i % 2 === 0 ? 'x' : null })
      expect(bench.store.unflushedBytes).toBeGreaterThan(before)
      before = bench.store.unflushedBytes
    }
    expect(before).toBeGreaterThanOrEqual(10_000 - 500)
    await bench.flush()
    expect(bench.store.unflushedBytes).toBe(0)
  })

  it('resets bytesToFlush, which counts only the newest versions', async () => {
    const bench = await Bench.start()
    bench.apply(1, { b: 'x', c: 'long' })
    const once = bench.store.bytesToFlush
    expect(once).toBe(bench.store.unflushedBytes)
    for (let i = 0; i < 10; i++) bench.apply(1, { b: `${i}`, c: i % 2 === 0 ? null : 'long' })
    expect(bench.store.bytesToFlush).toBe(once)
    bench.apply(1, { b: '12345' })
    expect(bench.store.bytesToFlush).toBe(once + 4)
    await bench.flush()
    expect(bench.store.bytesToFlush).toBe(0)
  })

  it('writes a key once, however often it was written', async () => {
    const bench = await Bench.start()
    for (let i = 0; i < 50; i++) bench.apply(1, { b: `${i}`, c: i % 2 === 0 ? 'x' : null })
    await bench.flush()
    expect(bench.samples.at(-1)!.entries).toBe(2)
    expect((await bench.scan()).entries).toEqual(['b@50=49'])
  })
})

describe('the cache of flushed writes', () => {
  it('returns the newest values without reading the engine', async () => {
    const bench = await Bench.start()
    bench.apply(1, { b: '1', c: '1', d: '1' })
    await bench.flush()
    bench.apply(1, { b: '2', c: null })
    await bench.flush()
    expect([bench.get('b'), bench.get('c'), bench.get('d')]).toEqual(['2', undefined, '1'])
    expect(bench.store.stats.engineReads).toBe(0)
  })

  it('is bounded and never returns a stale value', async () => {
    const bench = await Bench.start()
    await bench.open(3000)
    for (let round = 0; round < 20; round++) {
      bench.apply(1, { b: `${round}`, [`c${round}`]: 'x'.repeat(round === 10 ? 5000 : 200) })
      await bench.flush()
      expect(bench.get('b')).toBe(`${round}`)
    }
    expect(bench.get('c0')).toBe('x'.repeat(200))
    expect(bench.store.stats.engineReads).toBeGreaterThan(0)
  })
})

describe('a scan', () => {
  it('merges unflushed writes and tombstones with flushed rows, in both directions', async () => {
    const bench = await Bench.start()
    bench.apply(1, { b: 'f', c: 'f', d: 'f' })
    bench.apply(2, { n: 'f' })
    await bench.flush()
    bench.apply(1, { a: 'u', c: null, d: 'u', e: 'u', f: null })
    const expected = ['a@2=u', 'b@1=f', 'd@2=u', 'e@2=u', 'n@6=f']
    expect(await bench.scan()).toEqual({ entries: expected, more: false })
    expect(await bench.scan({ reverse: true })).toEqual({ entries: [...expected].reverse(), more: false })
    expect((await bench.scan({ start: 'b', end: 'e' })).entries).toEqual(['b@1=f', 'd@2=u'])
    expect((await bench.scan({ start: 'b', end: 'e', reverse: true })).entries).toEqual(['d@2=u', 'b@1=f'])
    expect((await bench.scan({ start: 'e', end: 'b' })).entries).toEqual([])
  })

  it('says exactly whether there is more', async () => {
    const bench = await Bench.start()
    bench.apply(1, { b: 'f', c: 'f', d: 'f', e: 'f' })
    await bench.flush()
    bench.apply(1, { bb: 'u', e: null, f: null })
    for (const reverse of [false, true]) {
      expect((await bench.scan({ limit: 3, reverse })).more).toBe(true)
      expect((await bench.scan({ limit: 4, reverse })).more).toBe(false)
      expect((await bench.scan({ limit: 4, reverse })).entries).toHaveLength(4)
    }
    expect((await bench.scan({ end: 'd', limit: 3 })).more).toBe(false)
    expect((await bench.scan({ end: 'd\x00', limit: 3 })).more).toBe(true)
  })

  it('ends a page at bytesMax, but has at least one entry', async () => {
    const bench = await Bench.start()
    bench.apply(1, { b: '12345', c: '12345', d: '12345' })
    expect(await bench.scan({ bytesMax: 12 })).toEqual({ entries: ['b@1=12345', 'c@1=12345'], more: true })
    expect((await bench.scan({ bytesMax: 11 })).entries).toHaveLength(1)
    expect((await bench.scan({ bytesMax: 0 })).entries).toHaveLength(1)
    expect(await bench.scan({ bytesMax: 3, values: false })).toEqual({ entries: ['b@1=', 'c@1=', 'd@1='], more: false })
  })

  it('ignores writes and flushes after the call', async () => {
    const bench = await Bench.start()
    bench.apply(1, { b: 'f', c: 'f' })
    await bench.flush()
    bench.apply(1, { c: 'u', d: 'u' })
    const scan = bench.store.scan(everything)
    bench.apply(1, { a: 'later', b: null, c: 'later', d: null })
    await bench.flush()
    bench.apply(1, { b: 'latest' })
    expect(readable(await bench.clock.until(scan)).entries).toEqual(['b@1=f', 'c@2=u', 'd@2=u'])
  })

  it('leaves no snapshot open, even when it fails', async () => {
    const bench = await Bench.start()
    bench.apply(1, { b: 'f' })
    await bench.flush()
    await bench.scan()
    const batch = bench.engine.batch()
    batch.put(dataKey('c'), Buffer.from('not a stored value'))
    await bench.clock.until(batch.write())
    await expect(bench.scan()).rejects.toMatchObject({ code: 'STATE_DAMAGED' })
    expect(bench.engine.openSnapshots).toBe(0)
  })
})

describe('replicas', () => {
  it('are durable once created', async () => {
    const bench = await Bench.start()
    await bench.crash()
    expect([...bench.store.replicas.keys()]).toEqual([1, 2])
    expect(bench.replica(2)).toMatchObject({ descriptor: descriptor(2, 'm', null), appliedIndex: 5, appliedTerm: 1 })
  })

  it('are created atomically, and only with an unused id and a free span', async () => {
    const bench = await Bench.start()
    const applied = { index: 0, term: 0 }
    const attempts = [
      [{ replicaId: 2, descriptor: descriptor(3, '', 'a'), applied }],
      [{ replicaId: 3, descriptor: descriptor(3, '', 'a\x00'), applied }],
      [3, 4].map((replicaId) => ({ replicaId, descriptor: descriptor(3, '', 'a'), applied })),
      [1, 1].map((_, i) => ({ replicaId: 3, descriptor: descriptor(3, `0${i}`, `0${i + 1}`), applied })),
    ]
    for (const attempt of attempts) {
      await expect(bench.clock.until(bench.store.createReplicas(attempt))).rejects.toThrow(/never/)
    }
    expect([...bench.store.replicas.keys()]).toEqual([1, 2])
    const created = await bench.clock.until(bench.store.createReplica(descriptor(3, '', 'a'), 3, applied))
    expect(bench.replica(3)).toBe(created)
  })

  it('are removed with their data and leave a tombstone', async () => {
    const bench = await Bench.start()
    bench.apply(1, { b: 'flushed' })
    await bench.flush()
    bench.apply(1, { c: 'unflushed' })
    bench.apply(2, { m: 'stays' })
    const removed = bench.replica(1)
    const removal = bench.store.removeReplica(removed)
    expect(() => bench.apply(1, { d: 'x' })).toThrow('being removed')
    await bench.clock.until(removal)
    for (const restart of [false, true]) {
      if (restart) await bench.crash()
      expect([...bench.store.replicas.keys()]).toEqual([2])
      expect((await bench.scan()).entries).toEqual(['m@6=stays'])
      expect([bench.get('b'), bench.get('c')]).toEqual([undefined, undefined])
      const again = bench.store.createReplica(descriptor(1, 'a', 'm'), 1, { index: 0, term: 0 })
      await expect(bench.clock.until(again)).rejects.toThrow('never used again')
    }
    const heir = bench.store.createReplica(descriptor(1, 'a', 'm'), 9, { index: 0, term: 0 })
    expect((await bench.clock.until(heir)).replicaId).toBe(9)
  })
})

describe('reassigning a replica', () => {
  it('leaves either the old or the complete new replica after a crash', async () => {
    const outcomes = new Set<string>()
    for (let ms = 0; ms < 8; ms++) {
      const bench = await Bench.start()
      bench.apply(1, { b: 'x' })
      const value = bench.get('b')
      const before = bench.replica(1)
      const { appliedIndex, descriptor: is } = before
      const heir = { ...is, epoch: { ...is.epoch, confVersion: 9 } }
      const succession = bench.store.reassignReplica(before, { replicaId: 9, descriptor: heir })
      expect(() => bench.apply(1, { b: 'y' })).toThrow('being removed')
      if (ms === 7) expect(await bench.clock.until(succession)).toMatchObject({ replicaId: 9, appliedIndex })
      else {
        succession.catch(() => {})
        for (let i = 0; i < ms; i++) await bench.clock.turn()
      }
      await bench.crash()
      const { replicas } = bench.store
      outcomes.add([...replicas.keys()].join())
      const now = replicas.get(9)
      if (now === undefined) continue
      expect(now).toMatchObject({ appliedIndex, descriptor: heir })
      expect(bench.get('b')).toBe(value)
      expect(bench.store.mayCreate(1)).toBe(false)
    }
    expect(outcomes).toEqual(new Set(['1,2', '2,9']))
  })
})

describe('opening', () => {
  const spoil = async (change: (engine: MemoryEngine) => [Key, Uint8Array | undefined]): Promise<void> => {
    const bench = await Bench.start()
    bench.apply(1, { b: 'x' })
    await bench.flush()
    const [key, value] = change(bench.engine)
    const batch = bench.engine.batch()
    if (value === undefined) batch.delete(key)
    else batch.put(key, value)
    await bench.clock.until(batch.write())
    await expect(bench.crash()).rejects.toMatchObject({ code: 'STATE_DAMAGED' })
    expect(bench.engine.openSnapshots).toBe(0)
  }

  it('detects an altered record', () =>
    spoil((engine) => {
      const bytes = engine.get(replicaRecordKey(1))!
      bytes[4]! ^= 1
      return [replicaRecordKey(1), bytes]
    }))

  it('detects a missing record', () => spoil(() => [replicaRecordKey(2), undefined]))

  it('detects an altered dedup table', () =>
    spoil((engine) => {
      const bytes = engine.get(dedupKey(1))!
      bytes[1]! ^= 1
      return [dedupKey(1), bytes]
    }))

  it('detects a missing dedup table', () => spoil(() => [dedupKey(1), undefined]))

  it('detects a stale dedup table', async () => {
    const bench = await Bench.start()
    bench.apply(1, { b: 'x' })
    await bench.flush()
    const old = bench.engine.get(dedupKey(1))!
    bench.apply(1, { b: 'y' })
    await bench.flush()
    const batch = bench.engine.batch()
    batch.put(dedupKey(1), old)
    await bench.clock.until(batch.write())
    await expect(bench.crash()).rejects.toMatchObject({ code: 'STATE_DAMAGED' })
  })

  it('detects a record under the wrong key', () =>
    spoil((engine) => [replicaRecordKey(2), engine.get(replicaRecordKey(1))!]))

  it('detects a missing store record', () => spoil(() => [STORE_RECORD_KEY, undefined]))

  it('detects an intact but stale record', async () => {
    const bench = await Bench.start()
    const old = bench.engine.get(replicaRecordKey(1))!
    bench.apply(1, { b: 'x' })
    await bench.flush()
    const batch = bench.engine.batch()
    batch.put(replicaRecordKey(1), old)
    await bench.clock.until(batch.write())
    await expect(bench.crash()).rejects.toMatchObject({ code: 'STATE_DAMAGED' })
  })
})

describe('closing', () => {
  it('flushes, and rejects later calls', async () => {
    const bench = await Bench.start(5)
    bench.apply(1, { b: 'x' })
    const scan = bench.store.scan(everything)
    const closing = bench.store.close()
    expect(() => bench.get('b')).toThrow(expect.objectContaining({ code: 'CLOSED' }))
    await expect(bench.clock.until(bench.store.flush())).rejects.toMatchObject({ code: 'CLOSED' })
    await expect(bench.clock.until(bench.store.scan(everything))).rejects.toMatchObject({ code: 'CLOSED' })
    await bench.clock.until(closing)
    await bench.store.close()
    expect(readable(await scan).entries).toEqual(['b@1=x'])
    bench.engine = bench.engine.reopen()
    await bench.open()
    expect(bench.get('b')).toBe('x')
  })

  it('waits for running scans', async () => {
    const bench = await Bench.start()
    for (let i = 0; i < 3500; i++) bench.apply(1, { [`b${i}`]: 'x' })
    await bench.flush()
    const scan = bench.store.scan({ ...everything, limit: 10_000 })
    await bench.clock.until(bench.store.close())
    expect((await scan).entries).toHaveLength(3500)
    expect(bench.engine.openSnapshots).toBe(0)
  })

  it('closes the engine even if the last flush fails', async () => {
    const bench = await Bench.start()
    bench.apply(1, { b: 'x' })
    bench.engine.failWrites(new Error('EIO'))
    await expect(bench.clock.until(bench.store.close())).rejects.toMatchObject({ code: 'DISK_FAILED' })
    expect(() => bench.engine.snapshot()).toThrow()
  })
})
