import { describe, expect, it, vi } from 'vitest'
import { dataKey } from './engine/engine-keys.js'
import { descriptor, everything, Fixture, text } from './testing/state-store-fixture.js'

it('flushes faster than new writes arrive', async () => {
  const fixture = await Fixture.start()
  const applyMany = (turn: number): void => {
    const values = Object.fromEntries(Array.from({ length: 1000 }, (_, i) => [`b${turn}-${i}`, 'x']))
    fixture.apply(1, values)
  }
  for (let turn = 0; turn < 10; turn++) applyMany(turn)
  const bytes = fixture.store.flusher.unflushedBytes
  let isOver = false
  const flush = fixture.store.flush().then(() => {
    isOver = true
  })
  const everyTurn = (turn: number): void => {
    if (isOver) return
    applyMany(turn)
    fixture.clock.defer(() => everyTurn(turn + 1))
  }
  fixture.clock.defer(() => everyTurn(10))
  await fixture.clock.run(flush)
  expect(fixture.store.flusher.unflushedBytes).toBeLessThan(bytes)
})

describe('a flush', () => {
  it('excludes entries applied after it started', async () => {
    const fixture = await Fixture.start(10)
    for (let i = 0; i < 600; i++) fixture.apply(1, { [`b${i}`]: 'early' })
    const flush = fixture.store.flush()
    await fixture.clock.next()
    expect(fixture.store.flusher.isFlushing).toBe(true)
    fixture.apply(1, { b0: 'later', b599: 'later', c: 'later' })
    fixture.apply(2, { z: 'later' })
    expect([fixture.get('b0'), fixture.get('b1'), fixture.get('z')]).toEqual(['later', 'early', 'later'])
    expect(Object.fromEntries(await fixture.clock.run(flush))).toEqual({ 1: 600, 2: 5 })
    expect(fixture.store.stats).toMatchObject({ entriesFlushed: 600, flushes: 1 })
    expect(fixture.store.flusher.unflushedBytes).toBeGreaterThan(0)
    expect([fixture.get('b0'), fixture.get('b1'), fixture.get('z')]).toEqual(['later', 'early', 'later'])
    await fixture.crash()
    expect([fixture.get('b0'), fixture.get('b599'), fixture.get('c'), fixture.get('z')]).toEqual([
      'early',
      'early',
      undefined,
      undefined,
    ])
    expect(fixture.replica(1).appliedIndex).toBe(600)
  })

  it('yields to the event loop', async () => {
    const fixture = await Fixture.start()
    for (let i = 0; i < 2000; i++) fixture.apply(1, { [`b${i}`]: 'x' })
    const flush = fixture.store.flush()
    for (let turns = 0; turns < 2000 / 300; turns++) {
      expect(fixture.engine.get(dataKey('b0'))).toBeUndefined()
      await fixture.clock.next()
    }
    await fixture.clock.run(flush)
    expect(text(fixture.engine.get(dataKey('b0')))).toContain('x')
  })

  it('is atomic despite a power failure at any point', async () => {
    for (let turns = 0; turns < 12; turns++) {
      const fixture = await Fixture.start()
      for (let i = 0; i < 700; i++) fixture.apply(1, { [`b${i}`]: 'x' })
      fixture.apply(2, { z: 'x' })
      let done = false
      const onFlushed = (): void => {
        done = true
      }
      // The crash may fail the flush.
      fixture.store.flush().then(onFlushed, () => {})
      for (let i = 0; i < turns; i++) await fixture.clock.next()
      await fixture.crash()
      const { entries } = await fixture.scan({ values: false })
      expect(entries.length).toBe(done ? 701 : 0)
      expect([fixture.replica(1).appliedIndex, fixture.replica(2).appliedIndex]).toEqual(done ? [700, 6] : [0, 5])
    }
  })

  it('keeps each replica atomic when it is written in parts', async () => {
    const found = new Set<string>()
    for (let turns = 0; turns < 16; turns++) {
      const fixture = await Fixture.startWithTwoParts()
      fixture.store.flush().catch(() => undefined)
      for (let i = 0; i < turns; i++) await fixture.clock.next()
      await fixture.crash()
      const { entries } = await fixture.scan({ values: false })
      const [one, two] = [fixture.replica(1).appliedIndex, fixture.replica(2).appliedIndex - 5]
      expect(entries.length).toBe(one + two)
      found.add(`${one} ${two}`)
    }
    expect([...found]).toEqual(['0 0', '300 0', '300 300'])
  })

  it('stops the store and leaves consistent replicas if a later part fails', async () => {
    const fixture = await Fixture.startWithTwoParts()
    const flush = fixture.store.flush()
    flush.catch(() => undefined)
    while (fixture.engine.get(dataKey('b0')) === undefined) await fixture.clock.next()
    fixture.engine.failWrites(new Error('full'))
    await expect(fixture.clock.run(flush)).rejects.toMatchObject({ code: 'DISK_FAILED' })
    expect(() => fixture.store.get('b0')).toThrow('could not be written')
    await fixture.crash()
    expect([fixture.replica(1).appliedIndex, fixture.replica(2).appliedIndex]).toEqual([300, 5])
    expect((await fixture.scan()).entries.length).toBe(300)
  })

  it('counts its entries even without a cache', async () => {
    const fixture = await Fixture.start()
    await fixture.reopen(0)
    for (let i = 0; i < 3000; i++) fixture.apply(1, { [`b${i}`]: 'x' })
    await fixture.flush()
    expect(fixture.store.stats).toMatchObject({ entriesFlushed: 3000, flushes: 1 })
  })

  it('is shared by all calls made during the previous one', async () => {
    const fixture = await Fixture.start(10)
    fixture.apply(1, { b: '1' })
    const first = fixture.store.flush()
    await fixture.clock.next()
    fixture.apply(1, { b: '2' })
    const second = fixture.store.flush()
    fixture.apply(2, { z: '2' })
    const third = fixture.store.flush()
    expect((await fixture.clock.run(first)).get(1)).toBe(1)
    expect(Object.fromEntries(await fixture.clock.run(third))).toEqual({ 1: 2, 2: 6 })
    expect(await second).toEqual(await third)
    expect(fixture.store.stats.flushes).toBe(2)
  })

  it('writes nothing if nothing was applied', async () => {
    const fixture = await Fixture.start()
    fixture.engine.failWrites(new Error('not to be written'))
    expect(Object.fromEntries(await fixture.flush())).toEqual({ 1: 0, 2: 5 })
    expect(fixture.store.stats.flushes).toBe(0)
  })

  it('stops the store on failure, and keeps earlier data', async () => {
    const fixture = await Fixture.start()
    fixture.apply(1, { b: 'flushed' })
    await fixture.flush()
    fixture.apply(1, { b: 'unflushed' })
    fixture.engine.failWrites(new Error('EIO'))
    const unflushed = fixture.store.flusher.unflushedBytes
    const failed = expect.objectContaining({ code: 'DISK_FAILED', cause: new Error('EIO') })
    const waiting = fixture.store.flush()
    await expect(fixture.clock.run(waiting)).rejects.toEqual(failed)
    fixture.engine.failWrites(undefined)
    await expect(fixture.clock.run(fixture.store.flush())).rejects.toEqual(failed)
    await expect(fixture.clock.run(fixture.store.scan(everything))).rejects.toEqual(failed)
    expect(() => fixture.get('b')).toThrow(failed)
    expect(() => fixture.apply(1, { b: 'x' })).toThrow(failed)
    await expect(fixture.clock.run(fixture.store.replicaRecords.create([]))).rejects.toEqual(failed)
    expect(fixture.store.flusher.unflushedBytes).toBe(unflushed)
    await fixture.reopen()
    expect(fixture.get('b')).toBe('flushed')
  })

  it('fails queued writes when it fails', async () => {
    const fixture = await Fixture.start(10)
    fixture.apply(1, { b: 'x' })
    const flush = fixture.store.flush()
    const created = fixture.createReplica(descriptor(3, '', 'a'), 3, { index: 0, term: 0 })
    fixture.engine.failWrites(new Error('EIO'))
    await expect(fixture.clock.run(flush)).rejects.toMatchObject({ code: 'DISK_FAILED' })
    fixture.engine.failWrites(undefined)
    await expect(fixture.clock.run(created)).rejects.toMatchObject({ code: 'DISK_FAILED' })
    await fixture.crash()
    expect([...fixture.store.replicas.keys()]).toEqual([1, 2])
  })

  it('resets unflushedBytes, which includes overwritten values', async () => {
    const fixture = await Fixture.start()
    let before = 0
    for (let i = 0; i < 100; i++) {
      fixture.apply(1, { b: i % 2 === 0 ? 'x' : null })
      expect(fixture.store.flusher.unflushedBytes).toBeGreaterThan(before)
      before = fixture.store.flusher.unflushedBytes
    }
    expect(before).toBeGreaterThanOrEqual(10_000 - 500)
    await fixture.flush()
    expect(fixture.store.flusher.unflushedBytes).toBe(0)
  })

  it('resets bytesToFlush, which counts only the newest versions', async () => {
    const fixture = await Fixture.start()
    fixture.apply(1, { b: 'x', c: 'long' })
    const once = fixture.store.flusher.bytesToFlush
    expect(once).toBe(fixture.store.flusher.unflushedBytes)
    for (let i = 0; i < 10; i++) fixture.apply(1, { b: `${i}`, c: i % 2 === 0 ? null : 'long' })
    expect(fixture.store.flusher.bytesToFlush).toBe(once)
    fixture.apply(1, { b: '12345' })
    expect(fixture.store.flusher.bytesToFlush).toBe(once + 4)
    await fixture.flush()
    expect(fixture.store.flusher.bytesToFlush).toBe(0)
  })

  it('writes a key once, however often it was written', async () => {
    const fixture = await Fixture.start()
    for (let i = 0; i < 50; i++) fixture.apply(1, { b: `${i}`, c: i % 2 === 0 ? 'x' : null })
    await fixture.flush()
    expect(fixture.store.stats.entriesFlushed).toBe(2)
    expect((await fixture.scan()).entries).toEqual(['b@50=49'])
  })
})

it('pauses between the slices of a flush for a move, until another flush waits for it', async () => {
  const fixture = await Fixture.start()
  const { store } = fixture
  fixture.apply(1, Object.fromEntries(Array.from({ length: 2_000 }, (_, i) => [`b${i}`, 'x'])))
  const { descriptor: before } = fixture.replica(1)
  store.apply(fixture.replica(1), 2, 3, [], { ...before, epoch: { ...before.epoch, confVersion: 9 } })
  const pay = vi.spyOn(store.background, 'pay').mockResolvedValueOnce()
  pay.mockImplementation(async () => void store.flush())
  await fixture.clock.run(store.snapshots.open(fixture.replica(1), { isBackground: true }))
  expect(pay).toHaveBeenCalledTimes(2)
})

describe('a flush in a process whose turns are long', () => {
  const keys = Array.from({ length: 10_000 }, (_, i) => `b${i}`)

  async function countTurnsOfFlush({ store, clock }: Fixture): Promise<number> {
    let turns = 0
    const doOtherWork = (): void => {
      turns++
      clock.stall(200)
      if (store.flusher.isFlushing) clock.defer(doOtherWork)
    }
    clock.defer(doOtherWork)
    await clock.run(store.flush())
    return turns
  }

  it.each([true, false])('takes few of them only if writes wait for it (%s)', async (isFull) => {
    const fixture = await Fixture.start()
    await fixture.reopen(isFull ? 1 << 16 : 1 << 26)
    fixture.apply(1, Object.fromEntries(keys.map((key) => [key, 'x'])))
    expect(fixture.store.flusher.isFull).toBe(isFull)
    const turns = await countTurnsOfFlush(fixture)
    if (isFull) expect(turns).toBeLessThan(15)
    else expect(turns).toBeGreaterThan(30)
  })

  it('needs few for the deletes that follow a large old version', async () => {
    const fixture = await Fixture.start()
    fixture.apply(1, { a: 'x'.repeat(1 << 20), c: 'x' })
    await fixture.reopen(1 << 16)
    fixture.apply(1, Object.fromEntries(['a', ...keys, 'c'].map((key) => [key, null])))
    expect(await countTurnsOfFlush(fixture)).toBeLessThan(15)
    expect(await fixture.clock.run(Promise.resolve(fixture.store.getAt('c', 1)))).toMatchObject({ version: 1 })
  })
})

it('flushes the successor of a replica that was excluded from flushes while the store was idle', async () => {
  const fixture = await Fixture.start()
  fixture.store.flusher.exclude(fixture.replica(1))
  await fixture.clock.run(fixture.store.replicaRecords.remove(fixture.replica(1)))
  await fixture.clock.run(fixture.createReplica(descriptor(1, 'a', 'm'), 9, { index: 0, term: 0 }))
  fixture.apply(9, { b: 'x' })
  await fixture.reopen()
  expect(fixture.get('b')).toBe('x')
})
