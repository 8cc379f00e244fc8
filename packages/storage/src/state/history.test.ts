import { Buffer } from 'node:buffer'
import { type Key, silentLogger } from '@cordillera/base'
import { type Descriptor, type VersionedValue, Write } from '@cordillera/ranges'
import { describe, expect, it, vi } from 'vitest'
import { HISTORY } from './engine-keys.js'
import { MemoryEngine } from './memory-engine.js'
import type { ReplicaState } from './replica-catalog.js'
import { StateStore } from './state-store.js'
import { ManualClock } from './testing/manual-clock.js'

const descriptor: Descriptor = {
  rangeId: 1,
  start: '',
  end: null,
  epoch: { version: 1, confVersion: 1 },
  replicas: [{ replicaId: 1, nodeId: 1, type: 'voter' }],
}
const everything = { start: '', end: null, reverse: false, limit: 1000, bytesMax: 1 << 20, values: true }

/** A store with one replica that covers all keys. */
class Past {
  readonly clock = new ManualClock()
  engine = new MemoryEngine({ clock: this.clock })
  store!: StateStore

  static async start(): Promise<Past> {
    const past = new Past()
    await past.open()
    await past.clock.until(past.store.createReplica(descriptor, 1, { index: 0, term: 0 }))
    return past
  }

  async open(): Promise<void> {
    const { engine, clock } = this
    // Disable the cache, so that reads of flushed keys reach the engine.
    this.store = await clock.until(StateStore.open({ engine, clock, logger: silentLogger, memoryBytesMax: 0 }))
  }

  get replica(): ReplicaState {
    return this.store.replicas.get(1)!
  }

  write(version: number, key: Key, value: string | null): void {
    const bytes = value === null ? undefined : Buffer.from(value)
    this.store.apply(this.replica, this.replica.appliedIndex + 1, 1, [Write.of(key, version, bytes)])
  }

  async flush(): Promise<void> {
    await this.clock.until(this.store.flush())
  }

  async at(key: Key, timestamp: number): Promise<string | undefined> {
    const found = this.store.getAt(key, timestamp)
    const value: VersionedValue | undefined = found instanceof Promise ? await this.clock.until(found) : found
    return value && Buffer.from(value.value).toString()
  }

  async scan(at: number, reverse = false): Promise<string[]> {
    const { entries } = await this.clock.until(this.store.scan({ ...everything, at, reverse }))
    return entries.map(({ key, version, value }) => `${key}@${version}=${Buffer.from(value)}`)
  }

  /** Counts the history records in the engine. */
  async records(): Promise<number> {
    const snapshot = this.engine.snapshot()
    const iterator = snapshot.iterate({ ...HISTORY, reverse: false })
    let count = 0
    for (;;) {
      const { length } = await this.clock.until(iterator.next(1000))
      if (length === 0) break
      count += length
    }
    await iterator.close()
    await snapshot.close()
    return count
  }
}

/** Counts the rows that the engine's iterators return. */
function countRows(engine: MemoryEngine): { readonly read: number } {
  const rows = { read: 0 }
  const open = engine.snapshot.bind(engine)
  vi.spyOn(engine, 'snapshot').mockImplementation(() => {
    const snapshot = open()
    return {
      iterate: (span) => {
        const iterator = snapshot.iterate(span)
        return {
          next: async (count) => {
            const chunk = await iterator.next(count)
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
    const past = await Past.start()
    past.write(10, 'a', 'one')
    past.write(11, 'b', 'keeps')
    await past.flush()
    past.write(20, 'a', 'two')
    past.write(30, 'a', null)
    past.write(40, 'a\x00', 'other')
    const seen = async (): Promise<void> => {
      const versions: (string | undefined)[] = []
      for (const timestamp of [9, 10, 19, 20, 29, 30, 99]) versions.push(await past.at('a', timestamp))
      expect(versions).toEqual([undefined, 'one', 'one', 'two', 'two', undefined, undefined])
      expect(await past.scan(15)).toEqual(['a@10=one', 'b@11=keeps'])
      expect(await past.scan(25)).toEqual(['a@20=two', 'b@11=keeps'])
      expect(await past.scan(40)).toEqual(['a\x00@40=other', 'b@11=keeps'])
      expect(await past.scan(25, true)).toEqual(['b@11=keeps', 'a@20=two'])
    }
    await seen()
    await past.flush()
    expect(await past.records()).toBe(2)
    await seen()
    past.engine = past.engine.crash()
    await past.open()
    await seen()
  })

  it('are not scanned beyond the end of a page', async () => {
    const past = await Past.start()
    const keyOf = (i: number): Key => `k${`${i}`.padStart(4, '0')}`
    for (let i = 0; i < 5_000; i++) past.write(i + 1, keyOf(i), 'first')
    await past.flush()
    for (let i = 0; i < 5_000; i++) past.write(10_000 + i, keyOf(i), 'second')
    await past.flush()
    expect(await past.records()).toBe(5_000)
    const rows = countRows(past.engine)
    const scanBothWays = async (): Promise<void> => {
      for (const reverse of [false, true]) {
        const scanned = past.store.scan({ ...everything, at: 40_000, limit: 10, reverse })
        const { entries, more } = await past.clock.until(scanned)
        const expected = Array.from({ length: 10 }, (_, i) => keyOf(reverse ? 4_999 - i : i))
        expect([more, ...entries.map(({ key }) => key)]).toEqual([true, ...expected])
      }
    }
    await scanBothWays()
    expect(rows.read).toBeLessThan(100)

    // Now the data column is empty, so it cannot bound the scan.
    for (let i = 0; i < 5_000; i++) past.write(20_000 + i, keyOf(i), null)
    await past.flush()
    for (let i = 0; i < 5_000; i++) past.write(30_000 + i, keyOf(i), 'third')
    const before = rows.read
    await scanBothWays()
    expect(rows.read - before).toBeLessThan(100)
  })

  describe('during a flush that may wait', () => {
    /** Overwrites a key above the safe point, and starts a flush that may wait five seconds. */
    async function begin(): Promise<{ past: Past; flush: Promise<unknown> }> {
      const past = await Past.start()
      past.write(10, 'a', 'one')
      await past.flush()
      past.write(20, 'a', 'two')
      const flush = past.store.flush(5_000)
      await past.clock.turn()
      return { past, flush }
    }

    it('are not kept once the safe point has passed them', async () => {
      const { past, flush } = await begin()
      await past.clock.pass(4_000)
      past.store.advanceSafePoint(19)
      expect([past.store.flushing, await past.at('a', 19)]).toEqual([true, 'one'])
      past.store.advanceSafePoint(20)
      await past.clock.until(flush)
      expect([past.clock.now(), await past.records(), await past.at('a', 20)]).toEqual([4_000, 0, 'two'])
    })

    it('are kept if a timeout, another writer or hurry() ends the wait', async () => {
      const ends: Record<number, (past: Past) => unknown> = {
        5000: () => {},
        0: (past) => past.store.flush(5_000),
        1000: (past) => past.clock.after(1_000, () => past.store.hurry()),
      }
      for (const [endsAt, end] of Object.entries(ends)) {
        const { past, flush } = await begin()
        end(past)
        await past.clock.until(flush)
        expect([past.clock.now(), await past.records(), await past.at('a', 19)]).toEqual([Number(endsAt), 1, 'one'])
      }
    })

    it('are kept if an urgent flush was already queued', async () => {
      const past = await Past.start()
      past.write(10, 'a', 'one')
      const flushes = [past.store.flush()]
      await past.clock.turn()
      past.write(20, 'a', 'two')
      flushes.push(past.store.flush(5_000), past.store.flush())
      await past.clock.until(Promise.all(flushes))
      expect([past.clock.now(), await past.records()]).toEqual([0, 1])
    })
  })

  it('are neither read nor kept once the safe point has passed the overwrite', async () => {
    const past = await Past.start()
    past.write(10, 'a', 'one')
    await past.flush()
    past.write(20, 'a', 'two')
    past.store.advanceSafePoint(20)
    const look = vi.spyOn(past.engine, 'get')
    await past.flush()
    expect(look).not.toHaveBeenCalled()
    expect(await past.records()).toBe(0)
    expect(await past.at('a', 20)).toBe('two')
  })

  it('count towards bytesToFlush while a snapshot holds the safe point back', async () => {
    const past = await Past.start()
    const overwrite = (from: number): number => {
      for (let version = from; version < from + 10; version++) past.write(version, 'k', 'x')
      return past.store.bytesToFlush
    }
    const once = overwrite(1)
    await past.clock.until(past.store.flush(1_000))
    expect(overwrite(11)).toBe(10 * once)
    past.store.advanceSafePoint(20)
    await past.clock.until(past.store.flush(1_000))
    expect(overwrite(21)).toBe(once)
  })

  it('are collected over several flushes once the safe point has passed them', async () => {
    const past = await Past.start()
    for (let i = 0; i < 30_000; i++) past.write(i + 1, `k${i}`, 'first')
    await past.flush()
    for (let i = 0; i < 30_000; i++) past.write(40_000 + i, `k${i}`, 'second')
    await past.flush()
    expect(await past.records()).toBe(30_000)
    past.store.advanceSafePoint(45_000)
    for (let round = 0; round < 3; round++) {
      past.write(80_000 + round, 'z', 'x')
      await past.flush()
    }
    expect(await past.records()).toBe(30_000 - 5_001 + 2)
    expect(await past.at('k29999', 50_000)).toBe('first')
    past.store.advanceSafePoint(90_000)
    for (let round = 0; round < 3; round++) {
      past.write(100_000 + round, 'z', 'x')
      await past.flush()
    }
    expect(await past.records()).toBeLessThanOrEqual(3)
  })

  it('are collected by a compaction, within its span only', async () => {
    const past = await Past.start()
    const keys = [...Array.from({ length: 50_000 }, (_, i) => `k${i}`), 'm']
    for (const [i, key] of keys.entries()) past.write(i + 1, key, 'first')
    await past.flush()
    for (const [i, key] of keys.entries()) past.write(60_000 + i, key, null)
    await past.flush()
    past.store.advanceSafePoint(60_000 + 49_998)
    await past.clock.until(past.store.compact({ start: 'k', end: 'l' }))
    expect(await past.records()).toBe(2)
    expect([await past.at('k49999', 109_998), await past.at('m', 109_998)]).toEqual(['first', 'first'])
    past.engine = past.engine.crash()
    await past.open()
    expect(past.store.safePoint).toBe(109_998)
  })

  it('are removed with their replica', async () => {
    const past = await Past.start()
    past.write(10, 'a', 'one')
    past.write(20, 'a', 'two')
    await past.flush()
    expect(await past.records()).toBe(1)
    await past.clock.until(past.store.removeReplica(past.replica))
    expect(await past.records()).toBe(0)
  })

  it('of a hot key are kept only back to the safe point', async () => {
    const past = await Past.start()
    past.write(1, 'hot', 'x')
    for (let version = 2; version < 20_000; version++) {
      if (version % 100 === 0) past.store.advanceSafePoint(version - 500)
      past.write(version, 'hot', 'x')
    }
    const { safePoint } = past.store
    await past.flush()
    expect(await past.records()).toBe(19_999 - safePoint)
  })
})

describe('the safe point', () => {
  it('never goes back, and is durable with the next flush', async () => {
    const past = await Past.start()
    past.store.advanceSafePoint(7)
    past.store.advanceSafePoint(5)
    expect(past.store.safePoint).toBe(7)
    past.write(10, 'a', 'x')
    await past.flush()
    past.store.advanceSafePoint(9)
    past.engine = past.engine.crash()
    await past.open()
    expect(past.store.safePoint).toBe(7)
  })

  it('keeps the database within 3× the live data during an hour of overwrites', async () => {
    const past = await Past.start()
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
        past.write(version, `k${String((version * 7) % keys).padStart(5, '0')}`, value)
        if (i % 999 === 0) past.store.advanceSafePoint(version - 2_000)
      }
      await past.flush()
      largest = Math.max(largest, await past.engine.approximateBytes({ start: '', end: '\xff' }))
    }
    expect(version).toBe(3_600_000)
    expect(past.store.stats.historyFlushed).toBeGreaterThan(1_000)
    expect(largest).toBeLessThan(3 * live + window)
  }, 60_000)
})
