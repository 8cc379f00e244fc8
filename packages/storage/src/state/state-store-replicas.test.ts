import { SafePoint } from '@cordillera/ranges'
import { describe, expect, it, vi } from 'vitest'
import { descriptor, Fixture } from './testing/state-store-fixture.js'

describe('replicas', () => {
  it('are durable once created', async () => {
    const fixture = await Fixture.start()
    await fixture.crash()
    expect([...fixture.store.replicas.keys()]).toEqual([1, 2])
    expect(fixture.replica(2)).toMatchObject({ descriptor: descriptor(2, 'm', null), appliedIndex: 5, appliedTerm: 1 })
  })

  it('are created atomically, and only with an unused id and a free span', async () => {
    const fixture = await Fixture.start()
    const applied = { index: 0, term: 0 }
    const attempts = [
      [{ replicaId: 2, descriptor: descriptor(3, '', 'a'), applied }],
      [{ replicaId: 3, descriptor: descriptor(3, '', 'a\x00'), applied }],
      [3, 4].map((replicaId) => ({ replicaId, descriptor: descriptor(3, '', 'a'), applied })),
      [1, 1].map((_, i) => ({ replicaId: 3, descriptor: descriptor(3, `0${i}`, `0${i + 1}`), applied })),
    ]
    for (const attempt of attempts) {
      await expect(fixture.clock.run(fixture.store.replicaRecords.create(attempt))).rejects.toThrow(/never/)
    }
    expect([...fixture.store.replicas.keys()]).toEqual([1, 2])
    const created = await fixture.clock.run(fixture.createReplica(descriptor(3, '', 'a'), 3, applied))
    expect(fixture.replica(3)).toBe(created)
  })

  it('are removed with their data and leave a tombstone', async () => {
    const fixture = await Fixture.start()
    fixture.apply(1, { b: 'flushed' })
    await fixture.flush()
    fixture.apply(1, { c: 'unflushed' })
    fixture.apply(2, { m: 'stays' })
    const removed = fixture.replica(1)
    const removal = fixture.store.replicaRecords.remove(removed)
    expect(() => fixture.apply(1, { d: 'x' })).toThrow('being removed')
    await fixture.clock.run(removal)
    for (const restart of [false, true]) {
      if (restart) await fixture.crash()
      expect([...fixture.store.replicas.keys()]).toEqual([2])
      expect((await fixture.scan()).entries).toEqual(['m@6=stays'])
      expect([fixture.get('b'), fixture.get('c')]).toEqual([undefined, undefined])
      const again = fixture.createReplica(descriptor(1, 'a', 'm'), 1, { index: 0, term: 0 })
      await expect(fixture.clock.run(again)).rejects.toThrow('never used again')
    }
    const successor = fixture.createReplica(descriptor(1, 'a', 'm'), 9, { index: 0, term: 0 })
    expect((await fixture.clock.run(successor)).replicaId).toBe(9)
  })
})

describe('removing a replica in the background', () => {
  const KEYS = 1_200

  async function startRemoval() {
    const fixture = await Fixture.start()
    fixture.apply(1, Object.fromEntries(Array.from({ length: KEYS }, (_, i) => [`b${i}`, 'flushed'])))
    await fixture.flush()
    fixture.apply(1, { c: 'unflushed' })
    fixture.apply(2, { m: 'stays' })
    fixture.store.advanceSafePoint(SafePoint.of(6))
    const removal = fixture.store.replicaRecords.remove(fixture.replica(1), { isBackground: true })
    removal.catch(() => {})
    return { fixture, removal }
  }

  it('leaves all of its last flush or nothing after a crash', async () => {
    for (let events = 0, isGone = false; !isGone; events++) {
      const { fixture } = await startRemoval()
      for (let i = 0; i < events; i++) await fixture.clock.next()
      await fixture.crash()
      isGone = !fixture.store.replicas.has(1)
      const kept = Array.from({ length: KEYS }, (_, i) => fixture.get(`b${i}`)).filter(Boolean).length
      const found = [fixture.replica(1)?.appliedIndex, kept, fixture.get('c')]
      expect(found).toEqual(isGone ? [undefined, 0, undefined] : [1, KEYS, undefined])
    }
  })

  it('lets other replicas flush during a pause, and pauses no more once it is expedited', async () => {
    const { fixture, removal } = await startRemoval()
    const run = vi.spyOn(fixture.store.background, 'run').mockImplementation(async (_, step) => {
      fixture.apply(2, { n: 'meanwhile' })
      await fixture.store.flush()
      fixture.store.replicaRecords.expediteRemovals()
      return step()
    })
    await fixture.clock.run(removal)
    expect(run).toHaveBeenCalledOnce()
    expect((await fixture.scan()).entries).toEqual(['m@6=stays', 'n@7=meanwhile'])
  })

  it('ends when the store closes', async () => {
    const { fixture, removal } = await startRemoval()
    await fixture.reopen()
    await expect(removal).rejects.toMatchObject({ code: 'CLOSED' })
    expect(fixture.get('b0')).toBe('flushed')
  })
})

describe('reassigning a replica', () => {
  it('leaves either the old or the complete new replica after a crash', async () => {
    const outcomes = new Set<string>()
    for (let ms = 0; ms < 8; ms++) {
      const fixture = await Fixture.start()
      fixture.apply(1, { b: 'x' })
      const value = fixture.get('b')
      const before = fixture.replica(1)
      const { appliedIndex, descriptor: is } = before
      const successor = { ...is, epoch: { ...is.epoch, confVersion: 9 } }
      const reassignment = fixture.store.replicaRecords.reassign(before, { replicaId: 9, descriptor: successor })
      expect(() => fixture.apply(1, { b: 'y' })).toThrow('being removed')
      if (ms === 7) expect(await fixture.clock.run(reassignment)).toMatchObject({ replicaId: 9, appliedIndex })
      else {
        reassignment.catch(() => {})
        for (let i = 0; i < ms; i++) await fixture.clock.next()
      }
      await fixture.crash()
      const { replicas } = fixture.store
      outcomes.add([...replicas.keys()].join())
      const now = replicas.get(9)
      if (now === undefined) continue
      expect(now).toMatchObject({ appliedIndex, descriptor: successor })
      expect(fixture.get('b')).toBe(value)
      expect(fixture.store.replicaRecords.mayCreate(1)).toBe(false)
    }
    expect(outcomes).toEqual(new Set(['1,2', '2,9']))
  })
})
