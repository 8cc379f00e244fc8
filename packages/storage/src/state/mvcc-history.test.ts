import { Buffer } from 'node:buffer'
import { isPromise, type Key, nextTurn, silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { type Descriptor, MvccWrite, SafePoint, type VersionedValue } from '@cordillera/ranges'
import { describe, expect, it, vi } from 'vitest'
import { OverlayDisk } from '../disk/overlay-disk.js'
import { HISTORY } from './engine/engine-keys.js'
import { MemoryEngine } from './engine/memory-engine.js'
import type { ReplicaState } from './replica-catalog.js'
import { StateStore } from './state-store.js'

const descriptor: Descriptor = {
  rangeId: 1,
  start: '',
  end: null,
  epoch: { version: 1, confVersion: 1 },
  replicas: [{ replicaId: 1, nodeId: 1, type: 'voter' }],
}
const everything = { start: '', end: null, reverse: false, limit: 1000, bytesMax: 1 << 20, values: true }

/** A store with one replica that covers all keys. */
class Fixture {
  readonly clock = new ManualClock()
  engine = new MemoryEngine({ clock: this.clock })
  store!: StateStore

  static async start(): Promise<Fixture> {
    const fixture = new Fixture()
    await fixture.open()
    await fixture.clock.run(
      fixture.store.replicaRecords.create([{ replicaId: 1, descriptor, applied: { index: 0, term: 0 } }]),
    )
    return fixture
  }

  async open(): Promise<void> {
    const { engine, clock } = this
    // Disable the cache, so that reads of flushed keys reach the engine.
    this.store = await clock.run(
      StateStore.open({ engine, disk: new OverlayDisk(), clock, logger: silentLogger, memoryBytesMax: 0 }),
    )
  }

  get replica(): ReplicaState {
    return this.store.replicas.get(1)!
  }

  write(version: number, key: Key, value: string | null): void {
    const bytes = value === null ? undefined : Buffer.from(value)
    this.store.apply(this.replica, this.replica.appliedIndex + 1, 1, [MvccWrite.of(key, version, bytes)])
  }

  async flush(): Promise<void> {
    await this.clock.run(this.store.flush())
  }

  async at(key: Key, timestamp: number): Promise<string | undefined> {
    const found = this.store.getAt(key, timestamp)
    const value: VersionedValue | undefined = isPromise(found) ? await this.clock.run(found) : found
    return value && Buffer.from(value.value).toString()
  }

  async scan(at: number, reverse = false): Promise<string[]> {
    const { entries } = await this.clock.run(this.store.scan({ ...everything, at, reverse }))
    return entries.map(({ key, version, value }) => `${key}@${version}=${Buffer.from(value)}`)
  }

  /** Counts the history records in the engine. */
  async records(): Promise<number> {
    const snapshot = this.engine.snapshot()
    const iterator = snapshot.iterate({ ...HISTORY, reverse: false })
    let count = 0
    for (;;) {
      const { length } = await this.clock.run(iterator.next(1000))
      if (length === 0) break
      count += length
    }
    await iterator.close()
    await snapshot.close()
    return count
  }
}

/** Counts the rows that the engine's iterators return. */
function countRows(engine: MemoryEngine, chunkRowsMax = Infinity): { readonly read: number } {
  const rows = { read: 0 }
  const open = engine.snapshot.bind(engine)
  vi.spyOn(engine, 'snapshot').mockImplementation(() => {
    const snapshot = open()
    return {
      getMany: snapshot.getMany,
      iterate: (span) => {
        const iterator = snapshot.iterate(span)
        return {
          next: async (count) => {
            const chunk = await iterator.next(Math.min(count, chunkRowsMax))
            rows.read += chunk.length
            return chunk
          },
          close: () => iterator.close(),
        }
      },
      close: () => snapshot.close(),
    }
  })
  return rows
}

describe('older versions', () => {
  it('stay readable across flushes and a crash', async () => {
    const fixture = await Fixture.start()
    fixture.write(10, 'a', 'one')
    fixture.write(11, 'b', 'keeps')
    await fixture.flush()
    fixture.write(20, 'a', 'two')
    fixture.write(30, 'a', null)
    fixture.write(40, 'a\x00', 'other')
    const seen = async (): Promise<void> => {
      const versions: (string | undefined)[] = []
      for (const timestamp of [9, 10, 19, 20, 29, 30, 99]) versions.push(await fixture.at('a', timestamp))
      expect(versions).toEqual([undefined, 'one', 'one', 'two', 'two', undefined, undefined])
      expect(await fixture.scan(15)).toEqual(['a@10=one', 'b@11=keeps'])
      expect(await fixture.scan(25)).toEqual(['a@20=two', 'b@11=keeps'])
      expect(await fixture.scan(40)).toEqual(['a\x00@40=other', 'b@11=keeps'])
      expect(await fixture.scan(25, true)).toEqual(['b@11=keeps', 'a@20=two'])
    }
    await seen()
    await fixture.flush()
    expect(await fixture.records()).toBe(2)
    await seen()
    fixture.engine = fixture.engine.crash()
    await fixture.open()
    await seen()
  })

  it('are not scanned beyond the end of a page', async () => {
    const fixture = await Fixture.start()
    const keyOf = (i: number): Key => `k${`${i}`.padStart(4, '0')}`
    for (let i = 0; i < 5_000; i++) fixture.write(i + 1, keyOf(i), 'first')
    await fixture.flush()
    for (let i = 0; i < 5_000; i++) fixture.write(10_000 + i, keyOf(i), 'second')
    await fixture.flush()
    expect(await fixture.records()).toBe(5_000)
    // Without newer history, the scans would skip the column.
    fixture.write(50_000, 'z', 'later')
    fixture.write(50_001, 'z', null)
    await fixture.flush()
    const rows = countRows(fixture.engine)
    const scanBothWays = async (): Promise<void> => {
      for (const reverse of [false, true]) {
        const scanned = fixture.store.scan({ ...everything, at: 40_000, limit: 10, reverse })
        const { entries, more } = await fixture.clock.run(scanned)
        const expected = Array.from({ length: 10 }, (_, i) => keyOf(reverse ? 4_999 - i : i))
        expect([more, ...entries.map(({ key }) => key)]).toEqual([true, ...expected])
      }
    }
    await scanBothWays()
    expect(rows.read).toBeLessThan(100)

    // Now the data column is empty, so it cannot bound the scan.
    for (let i = 0; i < 5_000; i++) fixture.write(20_000 + i, keyOf(i), null)
    await fixture.flush()
    for (let i = 0; i < 5_000; i++) fixture.write(30_000 + i, keyOf(i), 'third')
    const before = rows.read
    await scanBothWays()
    expect(rows.read - before).toBeLessThan(100)
  })

  describe('during a flush that may wait', () => {
    /** Overwrites a key above the safe point, and starts a flush that may wait five seconds. */
    async function begin(): Promise<{ fixture: Fixture; flush: Promise<unknown> }> {
      const fixture = await Fixture.start()
      fixture.write(10, 'a', 'one')
      await fixture.flush()
      fixture.write(20, 'a', 'two')
      const flush = fixture.store.flush(5_000)
      await fixture.clock.run(nextTurn(fixture.clock))
      return { fixture, flush }
    }

    it('are not kept once the safe point has passed them', async () => {
      const { fixture, flush } = await begin()
      await fixture.clock.run(sleep(fixture.clock, 4_000))
      fixture.store.advanceSafePoint(SafePoint.of(19))
      expect([fixture.store.flusher.isFlushing, await fixture.at('a', 19)]).toEqual([true, 'one'])
      fixture.store.advanceSafePoint(SafePoint.of(20))
      await fixture.clock.run(flush)
      expect([fixture.clock.now(), await fixture.records(), await fixture.at('a', 20)]).toEqual([4_000, 0, 'two'])
    })

    it('are kept if a timeout, another writer or expedite() ends the wait', async () => {
      const ends: Record<number, (fixture: Fixture) => unknown> = {
        5000: () => {},
        0: (fixture) => fixture.store.flush(5_000),
        1000: (fixture) => fixture.clock.after(1_000, () => fixture.store.flusher.expedite()),
      }
      for (const [endsAt, end] of Object.entries(ends)) {
        const { fixture, flush } = await begin()
        end(fixture)
        await fixture.clock.run(flush)
        expect([fixture.clock.now(), await fixture.records(), await fixture.at('a', 19)]).toEqual([
          Number(endsAt),
          1,
          'one',
        ])
      }
    })

    it('do not delay a store that closes without flushing', async () => {
      const { fixture } = await begin()
      await fixture.clock.run(fixture.store.close(false))
      expect(fixture.clock.now()).toBe(0)
    })

    it('are kept if an urgent flush was already queued', async () => {
      const fixture = await Fixture.start()
      fixture.write(10, 'a', 'one')
      const flushes = [fixture.store.flush()]
      await fixture.clock.run(nextTurn(fixture.clock))
      fixture.write(20, 'a', 'two')
      flushes.push(fixture.store.flush(5_000), fixture.store.flush())
      await fixture.clock.run(Promise.all(flushes))
      expect([fixture.clock.now(), await fixture.records()]).toEqual([0, 1])
    })
  })

  it('are neither read nor kept once the safe point has passed the overwrite', async () => {
    const fixture = await Fixture.start()
    fixture.write(10, 'a', 'one')
    await fixture.flush()
    fixture.write(20, 'a', 'two')
    fixture.store.advanceSafePoint(SafePoint.of(20))
    const get = vi.spyOn(fixture.engine, 'get')
    await fixture.flush()
    expect(get).not.toHaveBeenCalled()
    expect(await fixture.records()).toBe(0)
    expect(await fixture.at('a', 20)).toBe('two')
  })

  it('count towards bytesToFlush while a snapshot holds the safe point back', async () => {
    const fixture = await Fixture.start()
    const overwrite = (from: number): number => {
      for (let version = from; version < from + 10; version++) fixture.write(version, 'k', 'x')
      return fixture.store.flusher.bytesToFlush
    }
    const once = overwrite(1)
    await fixture.clock.run(fixture.store.flush(1_000))
    expect(overwrite(11)).toBe(10 * once)
    fixture.store.advanceSafePoint(SafePoint.of(20))
    await fixture.clock.run(fixture.store.flush(1_000))
    expect(overwrite(21)).toBe(once)
  })

  it('are not all read by each flush if they are large', async () => {
    const fixture = await Fixture.start()
    for (let version = 1; version <= 2_000; version++) fixture.write(version, 'k', 'x'.repeat(20_000))
    await fixture.flush()
    const flushOneKey = (round: number): Promise<void> => {
      fixture.write(3_000 + round, `z${round}`, 'x')
      fixture.store.advanceSafePoint(SafePoint.of(round))
      return fixture.flush()
    }
    await flushOneKey(1)
    const rows = countRows(fixture.engine)
    await flushOneKey(2)
    expect(rows.read).toBeLessThanOrEqual(500)
  })

  it('are collected as fast as large flushes add them', async () => {
    const fixture = await Fixture.start()
    const perFlush = 40_000
    for (let round = 0; round < 3; round++) {
      for (let i = 1; i <= perFlush; i++) fixture.write(round * perFlush + i, `k${i % 100}`, 'x')
      fixture.store.advanceSafePoint(SafePoint.of(round * perFlush))
      await fixture.flush()
    }
    expect(await fixture.records()).toBe(perFlush)
  })

  it('are collected over several flushes once the safe point has passed them', async () => {
    const fixture = await Fixture.start()
    for (let i = 0; i < 30_000; i++) fixture.write(i + 1, `k${i}`, 'first')
    await fixture.flush()
    for (let i = 0; i < 30_000; i++) fixture.write(40_000 + i, `k${i}`, 'second')
    await fixture.flush()
    expect(await fixture.records()).toBe(30_000)
    fixture.store.advanceSafePoint(SafePoint.of(45_000))
    for (let round = 0; round < 3; round++) {
      fixture.write(80_000 + round, 'z', 'x')
      await fixture.flush()
    }
    expect(await fixture.records()).toBe(30_000 - 5_001 + 2)
    expect(await fixture.at('k29999', 50_000)).toBe('first')
    fixture.store.advanceSafePoint(SafePoint.of(90_000))
    for (let round = 0; round < 3; round++) {
      fixture.write(100_000 + round, 'z', 'x')
      await fixture.flush()
    }
    expect(await fixture.records()).toBeLessThanOrEqual(3)
  })

  it('are collected by a compaction, within its span only', async () => {
    const fixture = await Fixture.start()
    const keys = [...Array.from({ length: 50_000 }, (_, i) => `k${i}`), 'm']
    for (const [i, key] of keys.entries()) fixture.write(i + 1, key, 'first')
    await fixture.flush()
    for (const [i, key] of keys.entries()) fixture.write(60_000 + i, key, null)
    await fixture.flush()
    fixture.store.advanceSafePoint(SafePoint.of(60_000 + 49_998))
    await fixture.clock.run(fixture.store.garbageCollector.compact({ start: 'k', end: 'l' }))
    expect(await fixture.records()).toBe(2)
    expect([await fixture.at('k49999', 109_998), await fixture.at('m', 109_998)]).toEqual(['first', 'first'])
    fixture.engine = fixture.engine.crash()
    await fixture.open()
    expect(fixture.store.safePoint.highest).toBe(109_998)
  })

  it('are removed with their replica', async () => {
    const fixture = await Fixture.start()
    fixture.write(10, 'a', 'one')
    fixture.write(20, 'a', 'two')
    await fixture.flush()
    expect(await fixture.records()).toBe(1)
    await fixture.clock.run(fixture.store.replicaRecords.remove(fixture.replica))
    expect(await fixture.records()).toBe(0)
  })

  it('of a hot key are kept only back to the safe point', async () => {
    const fixture = await Fixture.start()
    fixture.write(1, 'hot', 'x')
    for (let version = 2; version < 20_000; version++) {
      if (version % 100 === 0) fixture.store.advanceSafePoint(SafePoint.of(version - 500))
      fixture.write(version, 'hot', 'x')
    }
    const safePoint = fixture.store.safePoint.highest
    await fixture.flush()
    expect(await fixture.records()).toBe(19_999 - safePoint)
  })
})

describe('a held span', () => {
  const heldAt = (at: number, base: number) => SafePoint.of(base).holding(at, [{ start: 'h', end: 'i' }])

  it('alone keeps old versions, through memtables, flushes, sweeps and a crash', async () => {
    const fixture = await Fixture.start()
    for (let version = 10; version <= 60; version += 10) {
      fixture.store.advanceSafePoint(heldAt(10, version))
      for (const key of ['a', 'h', 'i']) fixture.write(version, key, `${version}`)
      // The flush must not wait for the held span.
      if (version % 30 === 0) await fixture.clock.run(fixture.store.flush(5_000))
    }
    fixture.engine = fixture.engine.crash()
    await fixture.open()
    expect([fixture.clock.now(), fixture.store.safePoint, await fixture.records()]).toEqual([0, heldAt(10, 60), 5])
    expect([await fixture.at('h', 10), await fixture.at('h', 45)]).toEqual(['10', '40'])
    fixture.store.advanceSafePoint(heldAt(40, 70))
    fixture.write(70, 'a', '70')
    await fixture.flush()
    expect([await fixture.records(), await fixture.at('h', 45)]).toEqual([2, '40'])
  })

  it('counts its overwrites towards bytesToFlush', async () => {
    const fixture = await Fixture.start()
    fixture.store.advanceSafePoint(heldAt(0, 1))
    for (let version = 1; version <= 10; version++) fixture.write(version, 'a', 'x')
    const once = fixture.store.flusher.bytesToFlush
    for (let version = 1; version <= 10; version++) fixture.write(version, 'h', 'x')
    expect(fixture.store.flusher.bytesToFlush).toBe(11 * once)
  })

  it('is not swept again while it stands still, unlike the keys after it', async () => {
    const fixture = await Fixture.start()
    for (let version = 1; version <= 5_001; version++) fixture.write(version, 'h', 'x')
    const flushAt = (version: number, safePoint: SafePoint): Promise<void> => {
      fixture.write(version, 'z', 'x')
      fixture.store.advanceSafePoint(safePoint)
      return fixture.flush()
    }
    for (const version of [6_000, 6_001]) await flushAt(version, heldAt(1, version - 1))
    const rows = countRows(fixture.engine)
    await flushAt(6_002, heldAt(1, 6_002))
    expect(rows.read).toBeLessThan(1_000)
    expect([await fixture.records(), await fixture.at('h', 1)]).toEqual([5_000, 'x'])
    await flushAt(6_003, SafePoint.of(6_003))
    expect(await fixture.records()).toBe(0)
  })
})

describe('the safe point', () => {
  it('never goes back, and is durable with the next flush', async () => {
    const fixture = await Fixture.start()
    fixture.store.advanceSafePoint(SafePoint.of(7))
    fixture.store.advanceSafePoint(SafePoint.of(5))
    expect(fixture.store.safePoint.highest).toBe(7)
    fixture.write(10, 'a', 'x')
    await fixture.flush()
    fixture.store.advanceSafePoint(SafePoint.of(9))
    fixture.engine = fixture.engine.crash()
    await fixture.open()
    expect(fixture.store.safePoint.highest).toBe(7)
  })

  it('keeps the database within 3× the live data during an hour of overwrites', {
    tags: 'nightly',
    timeout: 60_000,
  }, async () => {
    const fixture = await Fixture.start()
    const keys = 10_000
    const value = 'v'.repeat(100)
    const live = keys * (6 + 8 + value.length)
    // One flush every 30 s at 1,000 writes/s. The safe point lags by 2 s.
    const window = 2_000 * (6 + 16 + 15 + value.length)
    let version = 0
    let largest = 0
    for (let flush = 0; flush < 120; flush++) {
      for (let i = 0; i < 30_000; i += 3) {
        version += 3
        fixture.write(version, `k${String((version * 7) % keys).padStart(5, '0')}`, value)
        if (i % 999 === 0) fixture.store.advanceSafePoint(SafePoint.of(version - 2_000))
      }
      await fixture.flush()
      largest = Math.max(largest, await fixture.engine.approximateBytes({ start: '', end: '\xff' }))
    }
    expect(version).toBe(3_600_000)
    expect(fixture.store.stats.historyFlushed).toBeGreaterThan(1_000)
    expect(largest).toBeLessThan(3 * live + window)
  })
})

it('a flush in key order reads old values only up to the last stored key', async () => {
  const fixture = await Fixture.start()
  fixture.write(1, '10002', 'old')
  fixture.write(2, '2', 'beyond')
  await fixture.flush()
  for (let i = 10_000; i < 15_000; i++) fixture.write(i, i === 12_000 ? '2' : `${i}`, 'new')
  fixture.write(15_000, '14000', 'newer')
  const get = vi.spyOn(fixture.engine, 'get')
  await fixture.flush()
  expect(get.mock.calls.flat()).toEqual(['d10000', 'd10001', 'd10002', 'd2'])
  expect(await fixture.scan(2)).toEqual(['10002@1=old', '2@2=beyond'])
  expect(await fixture.at('14000', 14_999)).toBe('new')
})

it('finds the middle of a large range without a flush or a scan', async () => {
  const fixture = await Fixture.start()
  for (let i = 10; i < 20; i++) fixture.write(i, `${i}`, 'v'.repeat(500_000))
  await fixture.flush()
  fixture.write(20, '20', 'unflushed')
  expect(await fixture.clock.run(fixture.store.sizes.middleKey(descriptor))).toBe('15')
  expect(fixture.store.stats.flushes).toBe(1)
})

it.each([false, true])('a scan seeks past the old versions of a hot key (reverse: %s)', async (reverse) => {
  const fixture = await Fixture.start()
  const keys = ['a', 'hot', 'hot\x00', 'z']
  for (const [i, key] of keys.entries()) fixture.write(1 + i, key, 'old')
  for (let version = 5; version < 5_000; version++) fixture.write(version, 'hot', `${version}`)
  for (const [i, key] of keys.entries()) fixture.write(5_000 + i, key, 'new')
  await fixture.flush()
  let rowsRead = 0
  const takeSnapshot = fixture.engine.snapshot.bind(fixture.engine)
  vi.spyOn(fixture.engine, 'snapshot').mockImplementation(() => {
    const snapshot = takeSnapshot()
    const iterate = snapshot.iterate.bind(snapshot)
    snapshot.iterate = (span) => {
      const iterator = iterate(span)
      const next = async (count: number) => {
        const rows = await iterator.next(count)
        rowsRead += rows.length
        return rows
      }
      return { next, close: () => iterator.close() }
    }
    return snapshot
  })
  for (const at of [4, 300, 2_500, 4_700, 4_999]) {
    rowsRead = 0
    const expected = ['a@1=old', at === 4 ? 'hot@2=old' : `hot@${at}=${at}`, 'hot\x00@3=old', 'z@4=old']
    expect(await fixture.scan(at, reverse)).toEqual(reverse ? expected.reverse() : expected)
    expect(rowsRead).toBeLessThan(600)
  }
})

it('a scan at a snapshot reads no large values far beyond its page', async () => {
  const fixture = await Fixture.start()
  for (let i = 1; i <= 50; i++) fixture.write(i, `k${i}`, 'large')
  fixture.write(60, 'k1', 'again')
  await fixture.flush()
  // LevelDB returns large rows one by one.
  const rows = countRows(fixture.engine, 1)
  const page = await fixture.clock.run(fixture.store.scan({ ...everything, at: 55, bytesMax: 1 }))
  expect(page.entries.map(({ version }) => version)).toEqual([1])
  expect(rows.read).toBeLessThan(5)
})

it('a read after the last overwrite skips the history, also after a restart', async () => {
  const fixture = await Fixture.start()
  for (let version = 1; version <= 100; version++) fixture.write(version, 'k', 'x')
  await fixture.flush()
  fixture.engine = fixture.engine.crash()
  await fixture.open()
  const rows = countRows(fixture.engine)
  expect([await fixture.scan(100), rows.read]).toEqual([['k@100=x'], 1])
  expect(fixture.store.tryGetAt('missing', 100)).toBeUndefined()
  expect(await fixture.scan(99)).toEqual(['k@99=x'])
})

it('a scan seeks past a few old versions if they are large', async () => {
  const fixture = await Fixture.start()
  for (let version = 1; version <= 50; version++) fixture.write(version, 'k', 'x'.repeat(200_000))
  await fixture.flush()
  const rows = countRows(fixture.engine, 1)
  const page = await fixture.clock.run(fixture.store.scan({ ...everything, at: 25 }))
  expect(page.entries.map(({ version }) => version)).toEqual([25])
  expect(rows.read).toBeLessThan(5)
})

describe.each([null, 'small'])('a flush that replaces many large values with %s', (value) => {
  const keys = Array.from({ length: 40 }, (_, i) => `k${10 + i}`)

  async function begin(): Promise<Fixture> {
    const fixture = await Fixture.start()
    for (const key of keys) fixture.write(1, key, 'x'.repeat(1 << 20))
    // Makes scans at version 2 read the history.
    fixture.write(3, 'z', 'later')
    fixture.write(4, 'z', null)
    await fixture.flush()
    for (const key of keys) fixture.write(5, key, value)
    return fixture
  }

  async function oldKeys({ clock, store }: Fixture, at = 2): Promise<Key[]> {
    const { entries } = await clock.run(store.scan({ ...everything, at, values: false }))
    return entries.map(({ key }) => key)
  }

  it('writes their history in batches of a bounded size', async () => {
    const fixture = await begin()
    const sizes: number[] = []
    const newBatch = fixture.engine.batch.bind(fixture.engine)
    vi.spyOn(fixture.engine, 'batch').mockImplementation(() => {
      const [batch, i] = [newBatch(), sizes.push(0) - 1]
      const put = (key: Key, bytes: Uint8Array): void => {
        sizes[i]! += bytes.length
        batch.put(key, bytes)
      }
      return { ...batch, put }
    })
    await fixture.flush()
    expect(Math.max(...sizes)).toBeLessThan(13 << 20)
    expect(await oldKeys(fixture)).toEqual(keys)
  })

  async function crashBetweenBatches(): Promise<Fixture> {
    const fixture = await begin()
    const ownBatch = { ...fixture.engine.batch(), write: () => Promise.reject(new Error('power cut')) }
    vi.spyOn(fixture.engine, 'batch').mockReturnValueOnce(ownBatch)
    await expect(fixture.flush()).rejects.toMatchObject({ code: 'DISK_FAILED' })
    fixture.engine = fixture.engine.crash()
    await fixture.open()
    expect(await fixture.records()).toBeGreaterThan(20)
    return fixture
  }

  it('keeps the history if a crash has lost the first attempt for good', async () => {
    const fixture = await crashBetweenBatches()
    fixture.store.advanceSafePoint(SafePoint.of(6))
    for (const key of keys) fixture.write(7, key, value)
    await fixture.flush()
    expect(await oldKeys(fixture, 6)).toEqual(keys)
  })

  it('repeats no key after a crash between those batches', async () => {
    const fixture = await crashBetweenBatches()
    expect(await oldKeys(fixture)).toEqual(keys)
    for (const key of keys) fixture.write(5, key, value)
    await fixture.flush()
    expect(await oldKeys(fixture)).toEqual(keys)
  })
})

it('a sweep that skips a damaged block leaves its records readable', async () => {
  const fixture = await Fixture.start()
  for (const key of ['a', 'b']) fixture.write(10, key, 'old')
  await fixture.flush()
  fixture.write(20, 'b', 'new')
  fixture.write(40, 'a', 'new')
  await fixture.flush()
  // Like LevelDB, this skips the block of "a", and reports that only at the end.
  const open = fixture.engine.snapshot.bind(fixture.engine)
  const damaged = vi.spyOn(fixture.engine, 'snapshot').mockImplementation(() => {
    const snapshot = open()
    const iterate: typeof snapshot.iterate = (span) => {
      const iterator = snapshot.iterate(span)
      if (span.start !== HISTORY.start) return iterator
      const next = async (count: number) => {
        const rows = await iterator.next(count)
        if (rows.length === 0) throw new Error('Corruption: block checksum mismatch')
        return rows.slice(1)
      }
      return { next, close: () => iterator.close() }
    }
    return { getMany: snapshot.getMany, iterate, close: () => snapshot.close() }
  })
  for (const safePoint of [25, 26]) {
    fixture.store.advanceSafePoint(SafePoint.of(safePoint))
    fixture.write(100 + safePoint, `z${safePoint}`, 'later')
    await fixture.flush()
    damaged.mockRestore()
  }
  expect(await fixture.at('a', 30)).toBe('old')
})
