import { Buffer } from 'node:buffer'
import { type Key, nextTurn, silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { type Descriptor, MvccWrite } from '@cordillera/ranges'
import { expect, it, vi } from 'vitest'
import { OverlayDisk } from '../../disk/overlay-disk.js'
import { CHANGE_MANIFEST_KEY, CHANGES, changeRunKey } from '../engine/engine-keys.js'
import { MemoryEngine } from '../engine/memory-engine.js'
import { firstRows } from '../engine/read-rows.js'
import { StateStore } from '../state-store.js'

const ALL = { start: 'a', end: 'z', since: 0 }
const SPANS = [[{ ...ALL, end: 'm' }], [{ ...ALL, start: 'm' }]] as const

/** Two replicas that record all their keys, and that are flushed in separate batches. */
class Fixture {
  readonly clock = new ManualClock()
  engine = new MemoryEngine({ clock: this.clock })
  store!: StateStore

  static async start(): Promise<Fixture> {
    const fixture = new Fixture()
    await fixture.restart()
    const replicas = SPANS.map(([{ start, end }], i) => {
      const descriptor: Descriptor = { rangeId: i + 2, start, end, epoch: { version: 1, confVersion: 1 }, replicas: [] }
      return { replicaId: i + 1, descriptor, applied: { index: 0, term: 0 } }
    })
    await fixture.clock.run(fixture.store.replicaRecords.create(replicas))
    fixture.store.changes.limits = { watchHistoryMs: 2 ** 42, watchHistoryBytesMax: 2 ** 30 }
    return fixture
  }

  async restart(): Promise<void> {
    this.engine = this.engine.crash()
    const { engine, clock } = this
    this.store = await clock.run(
      StateStore.open({ engine, disk: new OverlayDisk(), clock, logger: silentLogger, flushPartBytesMax: 1 }),
    )
  }

  put(key: Key, version: number, bytes = 1, ttlMs?: number): void {
    const at = Number(key >= 'm')
    const replica = this.store.replicas.get(at + 1)!
    const value = Buffer.alloc(bytes)
    const writes = [MvccWrite.of(key, version, value, ttlMs)]
    const recording = { spans: SPANS[at]!, applied: version, lastChange: version }
    replica.metadata.recording = recording
    this.store.apply(replica, replica.appliedIndex + 1, 1, writes)
    this.store.changes.record(replica, recording, writes, [{ type: 'put', key, version, value }])
  }

  flush(): Promise<unknown> {
    return this.clock.run(this.store.flush())
  }

  async read(span = ALL, through = 1_000, bytesMax = 2 ** 30): Promise<string> {
    const found = await this.clock.run(this.store.changes.read({ spans: [span], through, values: true, bytesMax }))
    if (this.store.changes.completeThrough(span) === span.since) return 'incomplete'
    return `${found.changes.map(({ key, version }) => key + version).join(' ')} to ${found.through}`
  }
}

it('reads whole versions after one and up to another, from memory and from disk', async () => {
  const log = await Fixture.start()
  for (const [key, version] of Object.entries({ c: 1, b: 3, p: 2, n: 3, d: 4 })) log.put(key, version, 400_000)
  for (const step of [async () => {}, () => log.flush(), () => log.restart()]) {
    await step()
    expect(await log.read({ ...ALL, since: 1 }, 3)).toBe('p2 b3 n3 to 3')
    expect(await log.read({ start: 'c', end: 'n', since: 0 }, 9)).toBe('c1 d4 to 9')
    expect(await log.read({ ...ALL, since: 2 }, 9, 1)).toBe('b3 n3 to 3')
  }
})

it('has each change once after a crash at any point of a flush', async () => {
  const replayed = new Set<string>()
  for (let turns = 0; turns < 20; turns++) {
    const log = await Fixture.start()
    for (const key of ['b', 'n']) log.put(key, 1)
    log.store.flush().catch(() => {})
    for (let i = 0; i < turns; i++) await log.clock.run(nextTurn(log.clock))
    await log.restart()
    const lost = ['b', 'n'].filter((_, i) => log.store.replicas.get(i + 1)!.appliedIndex === 0)
    for (const key of lost) log.put(key, 1)
    replayed.add(lost.join())
    expect(await log.read()).toBe('b1 n1 to 1000')
  }
  expect([...replayed]).toEqual(['b,n', 'n', ''])
})

it.each([false, true])('keeps a replica or its history through any crash (background: %s)', async (isBackground) => {
  for (let turns = 0, isRemoved = false; !isRemoved; turns++) {
    const log = await Fixture.start()
    log.put('b', 1)
    const replica = log.store.replicas.get(1)!
    log.store.changes.keepHistoryOf(replica)
    log.store.replicaRecords.remove(replica, { isBackground }).catch(() => {})
    for (let i = 0; i < turns; i++) await log.clock.run(isBackground ? sleep(log.clock, 500) : nextTurn(log.clock))
    await log.restart()
    isRemoved = !log.store.replicas.has(1)
    expect(log.store.changes.formerSpans).toMatchObject(isRemoved ? [{ start: 'a', end: 'm', through: 1 }] : [])
    if (isRemoved) expect(await log.read()).toBe('b1 to 1000')
  }
})

it('tells a reader whose runs are collected while it reads, and frees their rows', async () => {
  const log = await Fixture.start()
  for (let version = 1; version <= 20; version++) {
    log.put('b', version)
    await log.flush()
  }
  await log.restart()
  const reading = log.store.changes.read({ spans: [ALL], through: 20, values: true, bytesMax: 2 ** 30 })
  const [{ changes }] = await log.clock.run(Promise.all([reading, log.store.changes.collect(true)]))
  expect(changes.length).toBeLessThan(20)
  expect(log.store.changes.completeThrough(ALL)).toBe(0)
  await log.restart()
  expect(await log.read({ ...ALL, since: 19 })).toBe('incomplete')
  expect(await log.clock.run(firstRows(log.engine, CHANGES, 9))).toHaveLength(1)
})

it('keeps old changes on request, also after a restart, but only in a limited number of runs', async () => {
  const log = await Fixture.start()
  log.store.changes.limits = { watchHistoryMs: 0, watchHistoryBytesMax: 2 ** 30 }
  log.store.changes.keepAfter(1)
  for (const version of [1, 2]) {
    log.put('b', version)
    await log.flush()
  }
  await log.restart()
  for (let version = 3; version <= 4_097; version++) {
    log.put('x', version)
    await log.clock.run(log.store.changes.collect(false))
  }
  expect([0, 1].map((since) => log.store.changes.isCollected(since))).toEqual([true, false])
  log.put('x', 4_098)
  await log.flush()
  expect([1, 2].map((since) => log.store.changes.isCollected(since))).toEqual([true, false])
})

it('stays within its size in processes that only live for one flush', async () => {
  const log = await Fixture.start()
  log.store.changes.limits = { ...log.store.changes.limits, watchHistoryBytesMax: 2_500 }
  for (let version = 1; version <= 5; version++) {
    log.put('b', version, 1_000)
    await log.flush()
    await log.restart()
  }
  expect(await log.read({ ...ALL, since: 2 })).toBe('incomplete')
  expect(await log.read({ ...ALL, since: 3 })).toBe('b4 b5 to 1000')
})

it.each([CHANGE_MANIFEST_KEY, changeRunKey(1, 0), changeRunKey(1, 1)])(
  'loses only history if row %s is damaged',
  async (key) => {
    const log = await Fixture.start()
    log.put('b', 1)
    await log.flush()
    const batch = log.engine.batch()
    batch.put(
      key,
      log.engine.get(key)!.map((byte, i) => byte ^ Number(i === 4)),
    )
    await log.clock.run(batch.write())
    await log.restart()
    expect(await log.read()).toBe('incomplete')
    log.put('b', 2)
    await log.flush()
    expect(await log.read({ ...ALL, since: 1 })).toBe('b2 to 1000')
  },
)

it('reads from a slow engine without blocking, even if the run is removed meanwhile', async () => {
  const log = await Fixture.start()
  log.put('b', 1)
  await log.flush()
  await log.restart()
  log.engine.isSlow = true
  log.engine.readDelayMs = () => 1_000
  expect(await log.read()).toBe('b1 to 1000')
  log.put('b', 2)
  await log.flush()
  void log.store.changes.collect(true)
  expect([await log.read(), log.engine.blockingReads]).toEqual(['incomplete', 0])
})

it('counts every change towards the next flush and the disk space that it needs', async () => {
  const log = await Fixture.start()
  for (let version = 1; version <= 10; version++) log.put('b', version, 1_000)
  expect(log.store.flusher.bytesToFlush).toBeGreaterThan(11_000)
  await log.flush()
  expect(log.store.flusher.unflushedBytes).toBe(0)
})

it('names each expired key once, without reading the values that are still alive', async () => {
  const log = await Fixture.start()
  for (let i = 1; i <= 100; i++) {
    log.put(`b${i}`, i, 1, i % 50 === 1 ? 1_000 : 9_000)
    if (i === 50) await log.flush()
  }
  const get = vi.spyOn(log.engine, 'get')
  expect(await log.clock.run(log.store.expiries.takeRecordedKeys(2_000_000))).toEqual(['b51', 'b1'])
  expect(await log.clock.run(log.store.expiries.takeRecordedKeys(3_000_000))).toEqual([])
  expect(get).not.toHaveBeenCalled()
})

it('fails to open, and keeps its history, if it lacks a descriptor to read its manifest', async () => {
  const log = await Fixture.start()
  log.put('b', 1)
  await log.flush()
  const { clock, engine } = log
  engine.failReads((key) => (key === CHANGE_MANIFEST_KEY ? new Error('IO error: Too many open files') : undefined))
  const opening = StateStore.open({ engine, disk: new OverlayDisk(), clock, logger: silentLogger })
  await expect(clock.run(opening)).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  engine.failReads(undefined)
  await log.restart()
  expect(await log.read()).toBe('b1 to 1000')
})
