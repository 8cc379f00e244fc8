import { Buffer } from 'node:buffer'
import { createHash } from 'node:crypto'
import { type Key, PROTOCOL_NEWEST, silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import {
  type Descriptor,
  MvccWrite,
  SafePoint,
  STORED_VALUE_HEADER_BYTES_MAX,
  writeStoredValue,
} from '@cordillera/ranges'
import { describe, expect, it } from 'vitest'
import { MemoryDisk } from '../../disk/memory-disk.js'
import { dataKey, replicaRecordKey, STORE_RECORD_KEY } from '../engine/engine-keys.js'
import { MemoryEngine } from '../engine/memory-engine.js'
import type { ReplicaState } from '../replica-catalog.js'
import { StateStore } from '../state-store.js'
import { CHUNK_BYTES, SnapshotEncoder, type SnapshotHead } from './snapshot-codec.js'
import { SnapshotFiles } from './snapshot-files.js'

/** A store with replicas of `[a, m)` and `[m, ∞)`. An id of 0 omits the replica. */
class Fixture {
  readonly clock = new ManualClock()
  engine = new MemoryEngine({ clock: this.clock, writeDelayMs: 1 })
  readonly disk = new MemoryDisk({ clock: this.clock })
  store!: StateStore

  static async start(left: number, right: number): Promise<Fixture> {
    const fixture = new Fixture()
    await fixture.open()
    const applied = { index: 0, term: 0 }
    const added = [
      { replicaId: left, descriptor: leftRange, applied },
      { replicaId: right, descriptor: rightRange, applied },
    ]
    await fixture.clock.run(fixture.store.replicaRecords.create(added.filter(({ replicaId }) => replicaId > 0)))
    return fixture
  }

  async open(): Promise<void> {
    const { engine, disk, clock } = this
    this.store = await this.clock.run(StateStore.open({ engine, disk, clock, logger: silentLogger }))
  }

  async crash(how: 'crash' | 'kill' = 'crash'): Promise<void> {
    this.engine = this.engine[how]()
    this.disk.crash({ keep: how === 'kill' ? 'all' : 'none' })
    await this.open()
  }

  replica(id: number): ReplicaState {
    return this.store.replicas.get(id)!
  }

  apply(id: number, version: number, values: Record<Key, string | null>): void {
    const replica = this.replica(id)
    const writes = Object.entries(values).map(([key, value]) =>
      MvccWrite.of(key, version, value === null ? undefined : Buffer.from(value)),
    )
    replica.metadata.dedupTable.advance(version)
    this.store.apply(replica, replica.appliedIndex + 1, 3, writes)
  }

  /** Flushes, and returns all chunks of a snapshot of the replica. */
  async chunks(id: number): Promise<Uint8Array[]> {
    await this.clock.run(this.store.flush())
    const snapshot = await this.clock.run(this.store.snapshots.open(this.replica(id)))
    const chunks: Uint8Array[] = []
    for (;;) {
      const chunk = await this.clock.run(snapshot.next())
      if (chunk === undefined) break
      chunks.push(chunk)
    }
    await snapshot.close()
    return chunks
  }

  async install(id: number, chunks: readonly Uint8Array[]): Promise<ReplicaState> {
    const staged = this.store.snapshots.stage(id)
    for (const chunk of chunks) await this.clock.run(staged.add(chunk))
    return this.clock.run(this.store.snapshots.install(staged))
  }

  async rows(at = 0): Promise<string[]> {
    const limits = { reverse: false, limit: 1_000, bytesMax: 1 << 20, values: true }
    const { entries } = await this.clock.run(this.store.scan({ start: '', end: null, at, ...limits }))
    return entries.map(({ key, version, value }) => `${key}@${version}=${Buffer.from(value)}`)
  }

  async stagedCount(): Promise<number> {
    await this.clock.run(sleep(this.clock, 1))
    return this.disk.names().length
  }
}

const leftRange = descriptor(7, 'a', 'm')
const rightRange = descriptor(8, 'm', null)

function descriptor(rangeId: number, start: Key, end: Key | null): Descriptor {
  const replicas = [{ replicaId: rangeId, nodeId: 1, type: 'voter' as const }]
  return { rangeId, start, end, epoch: { version: 1, confVersion: 1 }, replicas }
}

/** A store whose left range was written at 10, 20 and 30, with history, and its snapshot. */
async function source(): Promise<{ fixture: Fixture; chunks: Uint8Array[] }> {
  const fixture = await Fixture.start(1, 2)
  fixture.apply(1, 10, { b: 'old', c: 'gone later' })
  await fixture.clock.run(fixture.store.flush())
  fixture.apply(1, 20, { b: 'new', c: null, 'd\x00e': '' })
  fixture.apply(2, 25, { z: 'of another range' })
  fixture.apply(1, 30, { f: 'x' })
  return { fixture, chunks: await fixture.chunks(1) }
}

const FILE = 'staged-snapshot-4'

async function killedWhileInstalling(chunks: readonly Uint8Array[]): Promise<Fixture> {
  const other = await Fixture.start(0, 9)
  other.apply(9, 5, { y: 'stays' })
  await other.clock.run(other.store.flush())
  const staged = other.store.snapshots.stage(4)
  for (const chunk of chunks) await other.clock.run(staged.add(chunk))
  other.store.snapshots.install(staged).catch(() => undefined)
  while (other.engine.get(replicaRecordKey(4)) === undefined) await other.clock.next()
  other.engine = other.engine.kill()
  other.disk.crash({ keep: 'all' })
  return other
}

it('middleKey waits a few seconds for the safe point before it flushes', async () => {
  for (const isPassed of [true, false]) {
    const fixture = await Fixture.start(1, 2)
    fixture.apply(1, 10, { b: 'old', c: 'old' })
    await fixture.clock.run(fixture.store.flush())
    fixture.apply(1, 20, { b: 'new', c: 'new' })
    const middle = fixture.store.sizes.middleKey(leftRange)
    await fixture.clock.run(sleep(fixture.clock, 1_000))
    if (isPassed) fixture.store.advanceSafePoint(SafePoint.of(20))
    expect(await fixture.clock.run(middle)).toBe('c')
    expect(fixture.store.stats.historyFlushed).toBe(isPassed ? 0 : 2)
  }
})

it.each([true, false])('only the flush for a move waits for the safe point (move: %s)', async (isBackground) => {
  const fixture = await Fixture.start(1, 2)
  const { store, clock } = fixture
  fixture.apply(1, 10, { b: 'old', c: 'old' })
  await clock.run(store.flush())
  fixture.apply(1, 20, { b: 'new', c: 'new' })
  const replica = fixture.replica(1)
  const { descriptor, appliedIndex, appliedTerm } = replica
  store.apply(replica, appliedIndex + 1, appliedTerm, [], {
    ...descriptor,
    epoch: { ...descriptor.epoch, confVersion: 9 },
  })
  const opening = store.snapshots.open(replica, { isBackground })
  await clock.run(sleep(clock, 1_000))
  store.advanceSafePoint(SafePoint.of(20))
  await clock.run(opening)
  expect(store.stats.historyFlushed).toBe(isBackground ? 0 : 2)
})

describe('a snapshot of a range', () => {
  it('brings the safe point of each key, so that a held span stays readable', async () => {
    const { fixture } = await source()
    const safePoint = SafePoint.of(30).holding(10, [{ start: 'b', end: 'c' }])
    fixture.store.advanceSafePoint(safePoint)
    fixture.apply(1, 40, { g: 'x' })
    const other = await Fixture.start(0, 9)
    await other.install(5, await fixture.chunks(1))
    await other.crash()
    expect([other.store.safePoint, await other.rows(10)]).toEqual([safePoint, ['b@10=old']])
  })

  it('creates a replica with data, history and dedup table', async () => {
    const { fixture, chunks } = await source()
    const other = await Fixture.start(0, 9)
    other.apply(9, 5, { y: 'stays' })
    const replica = await other.install(4, chunks)
    expect(replica).toMatchObject({ replicaId: 4, appliedIndex: 3, appliedTerm: 3, flushedIndex: 3 })
    expect(replica.descriptor).toEqual(leftRange)
    expect(replica.metadata.dedupTable.tenMinutesAgo).toBe(fixture.replica(1).metadata.dedupTable.tenMinutesAgo)
    for (const at of [0, 30]) expect(await other.rows(at)).toEqual(['b@20=new', 'd\x00e@20=', 'f@30=x', 'y@5=stays'])
    expect(await other.rows(15)).toEqual(['b@10=old', 'c@10=gone later', 'y@5=stays'])
    other.apply(4, 40, { b: 'newer' })
    await other.clock.run(other.store.flush())
    await other.crash()
    expect(await other.rows()).toEqual(['b@40=newer', 'd\x00e@20=', 'f@30=x', 'y@5=stays'])
    expect(other.replica(4)).toMatchObject({ appliedIndex: 4 })
    expect(await other.stagedCount()).toBe(0)
  })

  it('includes idempotency records, and replaces older ones', async () => {
    const record = (key: Key, version: number) => {
      return { key, id: 'one operation   ', fingerprint: 'what it asks for', outcome: version, madeAt: version }
    }
    const [from, to] = [await Fixture.start(1, 2), await Fixture.start(1, 2)]
    for (const [fixture, records] of [
      [from, [record('b\x00', 10), record('c', 10)]],
      [to, [record('b', 5)]],
    ] as const) {
      fixture.apply(1, 5, {})
      fixture.store.apply(fixture.replica(1), 2, 3, [], fixture.replica(1).descriptor, records)
      await fixture.clock.run(fixture.store.flush())
    }
    from.apply(1, 20, { b: 'x' })
    await to.install(1, await from.chunks(1))
    await to.crash()
    const reads = ['b', 'b\x00', 'c'].map((key) => to.store.idempotency.find(key, 'one operation   '))
    const found = (await Promise.all(reads)).map((record) => record?.outcome)
    expect(found).toEqual([undefined, 10, 10])
  })

  it('replaces both flushed and unflushed data', async () => {
    const { chunks } = await source()
    const other = await Fixture.start(4, 9)
    other.apply(4, 3, { a: 'flushed', b: 'flushed' })
    other.apply(9, 5, { y: 'stays' })
    await other.clock.run(other.store.flush())
    other.apply(4, 4, { e: 'not flushed' })
    expect(other.store.get('e')).toBeDefined()
    const replica = other.replica(4)
    expect(await other.install(4, chunks)).toBe(replica)
    expect(replica).toMatchObject({ appliedIndex: 3, flushedIndex: 3 })
    expect([other.store.get('a'), other.store.get('e'), other.store.get('b')?.version]).toEqual([
      undefined,
      undefined,
      20,
    ])
    expect(await other.rows()).toEqual(['b@20=new', 'd\x00e@20=', 'f@30=x', 'y@5=stays'])
    await other.crash()
    expect(await other.rows()).toEqual(['b@20=new', 'd\x00e@20=', 'f@30=x', 'y@5=stays'])
  })

  it('does not keep an empty store from opening after a crash during staging', async () => {
    const { chunks } = await source()
    const other = new Fixture()
    await other.open()
    expect(other.engine.get(STORE_RECORD_KEY)).toBeDefined()
    await other.clock.run(other.store.snapshots.stage(4).add(chunks[0]!))
    expect(await other.stagedCount()).toBeGreaterThan(0)
    await other.crash('kill')
    expect(other.store.replicas.size).toBe(0)
    expect(await other.stagedCount()).toBe(0)
  })

  it('is installed atomically despite a crash at any point', async () => {
    const { chunks } = await source()
    const outcomes = new Set<string>()
    for (let steps = 0; steps < 120; steps++) {
      const other = await Fixture.start(4, 9)
      other.apply(4, 3, { a: 'before' })
      other.apply(9, 5, { y: 'stays' })
      await other.clock.run(other.store.flush())
      const staged = other.store.snapshots.stage(4)
      const installed = (async () => {
        for (const chunk of chunks) await staged.add(chunk)
        return other.store.snapshots.install(staged)
      })()
      installed.catch(() => undefined)
      for (let step = 0; step < steps >> 1; step++) {
        await other.clock.next()
      }
      await other.crash(steps % 2 === 0 ? 'crash' : 'kill')
      const rows = (await other.rows()).join()
      const { appliedIndex, flushedIndex } = other.replica(4)
      outcomes.add(`${appliedIndex}/${flushedIndex} ${rows}`)
      expect(await other.stagedCount()).toBe(0)
    }
    expect([...outcomes].sort()).toEqual(['1/1 a@3=before,y@5=stays', '3/3 b@20=new,d\x00e@20=,f@30=x,y@5=stays'])
  })

  it('is rejected if chunks are damaged, missing, repeated or out of order', async () => {
    const { chunks } = await source()
    const other = await Fixture.start(0, 9)
    const refused = expect.objectContaining({ code: 'CORRUPT' })
    const stage = async (each: readonly Uint8Array[]): Promise<boolean> => {
      const staged = other.store.snapshots.stage(4)
      for (const chunk of each) await other.clock.run(staged.add(chunk))
      return staged.isComplete
    }
    for (const [at, chunk] of chunks.entries()) {
      for (let byte = 0; byte < chunk.length; byte++) {
        const damaged = Buffer.from(chunk)
        damaged[byte]! ^= 0x10
        await expect(stage(chunks.with(at, damaged)), `byte ${byte} of chunk ${at}`).rejects.toEqual(refused)
      }
      await expect(stage(chunks.with(at, chunk.subarray(0, -1))), `cut off: chunk ${at}`).rejects.toEqual(refused)
      await expect(stage([...chunks.slice(0, at + 1), ...chunks.slice(at)])).rejects.toEqual(refused)
    }
    await expect(stage([chunks[0]!, chunks.at(-1)!])).rejects.toEqual(refused)
    await expect(stage(chunks.slice(1))).rejects.toEqual(refused)
    expect(await stage(chunks.slice(0, -1))).toBe(false)
    expect(await stage(chunks)).toBe(true)
    expect(await other.rows()).toEqual([])
  })

  it('is rejected if its checksum is valid but its contents are malformed', async () => {
    const other = await Fixture.start(0, 9)
    const head = { descriptor: leftRange, index: 3, term: 3, safePoint: SafePoint.of(0) }
    const refused = expect.objectContaining({ code: 'CORRUPT' })
    const stage = async (key: Key, value: Uint8Array, metadata?: Uint8Array): Promise<void> => {
      const encoder = new SnapshotEncoder(PROTOCOL_NEWEST)
      const staged = other.store.snapshots.stage(4)
      await other.clock.run(staged.add(encoder.head(head)))
      if (metadata !== undefined) await other.clock.run(staged.add(encoder.metadata(metadata)))
      await other.clock.run(staged.add(encoder.rows(0, [[dataKey(key), value]])))
      await other.clock.run(staged.add(encoder.end()))
    }
    const value = Buffer.alloc(STORED_VALUE_HEADER_BYTES_MAX + 1)
    writeStoredValue(value, 7, Buffer.from('x'))
    await stage('b', value)
    await expect(stage('z', value)).rejects.toEqual(refused)
    await expect(stage('b', value.subarray(0, 3))).rejects.toEqual(refused)
    await expect(stage('b', value, Buffer.from('not a dedup table'))).rejects.toEqual(refused)
  })

  it('loses only its replica if the file is damaged during installation', async () => {
    const { fixture, chunks } = await source()
    fixture.apply(1, 40, { b: 'later' })
    const later = await fixture.chunks(1)
    const size = chunks.reduce((sum, { length }) => sum + 4 + length, 0)
    const damages: ((other: Fixture) => unknown)[] = [
      ({ clock, disk }) => clock.run(disk.remove(FILE)),
      ({ disk }) => disk.fail({ operation: 'read', code: 'EIO' }),
      ({ disk }) => disk.place(FILE, Buffer.alloc(size)),
      ({ clock, disk }) => {
        const files = new SnapshotFiles(disk)
        return clock.run(Promise.all(later.map((chunk) => files.append(4, chunk, false))))
      },
    ]
    for (let at = 0; at < size; at++) {
      damages.push(({ disk }) => disk.flipBit(FILE, at, at % 8))
      if (at % 7 === 0) damages.push(({ disk }) => disk.truncateFile(FILE, at))
    }
    for (const damage of damages) {
      const other = await killedWhileInstalling(chunks)
      await damage(other)
      await other.open()
      expect(other.replica(4)).toMatchObject({ isLost: true, appliedIndex: 0 })
      expect(await other.rows()).toEqual(['y@5=stays'])
      expect(await other.stagedCount()).toBe(0)
    }
  })

  it('loses nothing if a start has no descriptor for the file', async () => {
    const other = await killedWhileInstalling((await source()).chunks)
    other.disk.fail({ operation: 'open', code: 'EMFILE' })
    await expect(other.open()).rejects.toThrow('EMFILE')
    await other.open()
    expect(other.replica(4).appliedIndex).toBe(3)
  })

  it('stays lost after a restart, and spares the replica that took a part of its old span', async () => {
    const { fixture } = await source()
    const epoch = { version: 2, confVersion: 1 }
    const right = { replicaId: 5, descriptor: { ...descriptor(11, 'd', 'm'), epoch }, applied: { index: 1, term: 1 } }
    fixture.store.applySplit(fixture.replica(1), 4, 3, { ...leftRange, end: 'd', epoch }, right)
    const other = await Fixture.start(4, 9)
    other.disk.fail({ operation: 'read', code: 'EIO' })
    expect(await other.install(4, await fixture.chunks(1))).toMatchObject({ isLost: true })
    await other.install(6, await fixture.chunks(5))
    await other.crash()
    expect(other.replica(4).isLost).toBe(true)
    expect(await other.rows()).toEqual(['d\x00e@20=', 'f@30=x'])
    await other.clock.run(other.store.replicaRecords.remove(other.replica(4)))
    await other.crash()
    expect([...other.store.replicas.keys()]).toEqual([6, 9])
  })

  it('has bounded chunks even with large values', async () => {
    const { fixture } = await source()
    for (let i = 0; i < 40; i++) fixture.apply(1, 100 + i, { [`k${i}`]: 'v'.repeat(50_000), [`l${i}`]: '' })
    const chunks = await fixture.chunks(1)
    expect(chunks.length).toBeGreaterThan(8)
    for (const { length } of chunks) expect(length).toBeLessThan(CHUNK_BYTES + 50_100)
    const other = await Fixture.start(0, 9)
    await other.install(4, chunks)
    const expected = (await fixture.rows()).filter((row) => !row.startsWith('z'))
    // Compare hashes to keep a failure's output short.
    const hash = (rows: readonly string[]) => createHash('sha256').update(rows.join()).digest('hex')
    expect(hash(await other.rows())).toEqual(hash(expected))
  })

  it('leaves no chunks when abandoned', async () => {
    const { chunks } = await source()
    const other = await Fixture.start(0, 9)
    const staged = other.store.snapshots.stage(4)
    await other.clock.run(staged.add(chunks[0]!))
    expect(await other.stagedCount()).toBe(1)
    staged.abandon()
    await expect(staged.add(chunks[1]!)).rejects.toMatchObject({ code: 'CLOSED' })
    other.apply(9, 5, { y: 'x' })
    await other.clock.run(other.store.flush())
    expect(await other.stagedCount()).toBe(0)
  })

  it('is rejected if it is stale or overlaps another replica', async () => {
    const { chunks } = await source()
    const other = await Fixture.start(4, 9)
    for (const version of [1, 2, 3]) other.apply(4, version, {})
    await expect(other.install(4, chunks)).rejects.toThrow('never goes back')
    await expect(other.install(5, chunks)).rejects.toThrow('never overlap')
    expect(other.replica(4)).toMatchObject({ appliedIndex: 3 })
    other.apply(4, 4, { b: 'goes on' })
    expect(await other.rows()).toEqual(['b@4=goes on'])
  })

  it('clears the right half after a split, despite a crash at any point', async () => {
    const { fixture } = await source()
    const right = { ...descriptor(11, 'd', 'm'), epoch: { version: 2, confVersion: 1 } }
    const left = { ...leftRange, end: 'd', epoch: right.epoch }
    fixture.store.applySplit(fixture.replica(1), 4, 3, left, {
      replicaId: 5,
      descriptor: right,
      applied: { index: 1, term: 1 },
    })
    const [lefts, rights] = [await fixture.chunks(1), await fixture.chunks(5)]
    for (let diesAfter = 0; diesAfter < 60; diesAfter += 3) {
      const other = await Fixture.start(4, 9)
      other.apply(4, 3, { b: 'stale', e: 'of the right' })
      await other.clock.run(other.store.flush())
      await expect(other.install(6, rights)).rejects.toThrow('never overlap')
      const staged = other.store.snapshots.stage(4)
      for (const chunk of lefts) await other.clock.run(staged.add(chunk))
      other.store.snapshots.install(staged).catch(() => undefined)
      for (let i = 0; i < diesAfter; i++) {
        await other.clock.next()
      }
      await other.crash()
      const rows = await other.rows()
      if (other.replica(4).appliedIndex === 1) {
        expect(rows).toEqual(['b@3=stale', 'e@3=of the right'])
        await other.install(4, lefts)
      }
      expect(await other.rows()).toEqual(['b@20=new'])
      expect(other.replica(4).descriptor).toEqual(left)
      await other.install(6, rights)
      expect(await other.rows()).toEqual((await fixture.rows()).filter((row) => !row.startsWith('z')))
    }
  })

  it('replaces both replicas after a merge, despite a crash at any point', async () => {
    const { fixture } = await source()
    await fixture.clock.run(fixture.store.flush())
    const whole = { ...leftRange, end: null, epoch: { version: 2, confVersion: 1 } }
    fixture.store.applyMerge(fixture.replica(1), 4, 3, whole, fixture.replica(2))
    const chunks = await fixture.chunks(1)
    const outcomes = new Set<string>()
    for (let diesAfter = 0; diesAfter < 60; diesAfter += 3) {
      const other = await Fixture.start(4, 9)
      other.apply(4, 3, { b: 'stale' })
      other.apply(9, 4, { y: 'of the right' })
      await other.clock.run(other.store.flush())
      const staged = other.store.snapshots.stage(4)
      for (const chunk of chunks) await other.clock.run(staged.add(chunk))
      await expect(other.store.snapshots.install(staged)).rejects.toThrow('never overlap')
      const again = other.store.snapshots.stage(4)
      for (const chunk of chunks) await other.clock.run(again.add(chunk))
      other.store.snapshots.install(again, [other.replica(9)]).catch(() => undefined)
      for (let i = 0; i < diesAfter; i++) {
        await other.clock.next()
      }
      await other.crash()
      const isInstalled = other.replica(4).appliedIndex === 4
      outcomes.add(`${isInstalled}`)
      expect(other.store.replicas.has(9)).toBe(!isInstalled)
      expect(other.store.replicaRecords.mayCreate(9)).toBe(false)
      if (isInstalled) expect(await other.rows()).toEqual(await fixture.rows())
      else expect(await other.rows()).toEqual(['b@3=stale', 'y@4=of the right'])
    }
    expect(outcomes.size).toBe(2)
  })

  it('uses the last flush unless the epoch has changed', async () => {
    const { fixture } = await source()
    const headOf = async (): Promise<SnapshotHead> => {
      const snapshot = await fixture.clock.run(fixture.store.snapshots.open(fixture.replica(1)))
      await snapshot.close()
      return snapshot.head
    }
    const { flushes } = fixture.store.stats
    fixture.apply(1, 40, { b: 'later' })
    expect(await headOf()).toMatchObject({ index: 3, descriptor: leftRange })
    expect(fixture.store.stats.flushes).toBe(flushes)
    const replica = fixture.replica(1)
    const flushing = fixture.store.flush(1_000)
    expect(await headOf()).toMatchObject({ index: 3 })
    expect(fixture.store.flusher.isFlushing).toBe(true)
    await fixture.clock.run(flushing)
    expect(await headOf()).toMatchObject({ index: 4 })
    for (const epoch of [
      { version: 1, confVersion: 2 },
      { version: 2, confVersion: 2 },
    ]) {
      const changed = { ...leftRange, epoch }
      fixture.store.apply(replica, replica.appliedIndex + 1, 3, [], changed)
      expect(await headOf()).toMatchObject({ index: replica.appliedIndex, descriptor: changed })
    }
    expect(fixture.store.stats.flushes).toBe(flushes + 3)
  })

  it('uses the flush that it triggered, even if the epoch changes again', async () => {
    const { fixture } = await source()
    const replica = fixture.replica(1)
    const become = (confVersion: number): void => {
      const epoch = { version: 1, confVersion }
      fixture.store.apply(replica, replica.appliedIndex + 1, 3, [], { ...leftRange, epoch })
    }
    become(2)
    fixture.engine.stallWrites()
    const opening = fixture.store.snapshots.open(replica)
    for (let i = 0; i < 10; i++) await fixture.clock.next()
    become(3)
    fixture.engine.releaseWrites()
    const { head } = await fixture.clock.run(opening)
    expect(head).toMatchObject({ index: 4, descriptor: { epoch: { confVersion: 2 } } })
  })

  it('leaks nothing if its record is unreadable or the store closes', async () => {
    const { fixture } = await source()
    const opening = fixture.store.snapshots.open(fixture.replica(1)).catch((error) => error)
    await fixture.clock.run(fixture.store.close())
    await opening
    expect(fixture.engine.openSnapshots).toBe(0)

    const other = await Fixture.start(1, 2)
    const batch = other.engine.batch()
    batch.put(replicaRecordKey(1), new Uint8Array(9))
    await other.clock.run(batch.write())
    await expect(other.clock.run(other.store.snapshots.open(other.replica(1)))).rejects.toMatchObject({
      code: 'STATE_DAMAGED',
    })
    expect(other.engine.openSnapshots).toBe(0)
  })

  it('does not change while it is read, and is closed with the store', async () => {
    const { fixture } = await source()
    const snapshot = await fixture.clock.run(fixture.store.snapshots.open(fixture.replica(1)))
    for (const _ of ['head', 'dedup table']) await fixture.clock.run(snapshot.next())
    fixture.apply(1, 40, { b: 'later' })
    await fixture.clock.run(fixture.store.flush())
    const rows = await fixture.clock.run(snapshot.next())
    expect(Buffer.from(rows!).includes('later')).toBe(false)
    expect(Buffer.from(rows!).includes('new')).toBe(true)
    await fixture.clock.run(fixture.store.close())
    await expect(snapshot.next()).rejects.toMatchObject({ code: 'CLOSED' })
    expect(fixture.engine.openSnapshots).toBe(0)
  })
})

it('a slow read keeps the value from before an installation, and later reads see the new one', async () => {
  const { chunks } = await source()
  const other = await Fixture.start(4, 9)
  other.apply(4, 3, { b: 'flushed' })
  await other.clock.run(other.store.flush())
  await other.crash()
  other.engine.isSlow = true
  other.engine.readDelayMs = () => 10_000
  const before = other.store.read('b')
  await other.install(4, chunks)
  const found = await other.clock.run(Promise.all([before, other.store.read('b')]))
  expect(found).toMatchObject([{ version: 3 }, { version: 20 }])
})

it('shows installed keys in a span that scans had found empty', async () => {
  const [source, target] = [await Fixture.start(1, 0), await Fixture.start(2, 0)]
  source.apply(1, 1, {})
  source.apply(1, 2, { b1: 'new' })
  target.apply(2, 1, Object.fromEntries(Array.from({ length: 200 }, (_, i) => [`b${i}`, null])))
  expect(await target.rows(5)).toEqual([])
  await target.install(2, await source.chunks(1))
  expect(await target.rows(5)).toHaveLength(1)
})
