import { SeededRandom } from '@cordillera/base'
import type { Descriptor } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import { expect, it } from 'vitest'
import { RangeLoadMeter } from './range-load-meter.js'

interface FakeReplica {
  descriptor: Pick<Descriptor, 'rangeId' | 'start' | 'end' | 'epoch'>
  isReadyLeader: boolean
  sampler: Replica['sampler']
  counts: Replica['counts']
}

it('samples leaders above half the split threshold, and starts over after a split', () => {
  const epoch = { version: 1, confVersion: 1 }
  const one: FakeReplica = {
    descriptor: { rangeId: 2, start: '', end: null, epoch },
    isReadyLeader: true,
    sampler: undefined,
    counts: { reads: 0, writes: 0, readBytes: 0, writeBytes: 0, entriesApplied: 0 },
  }
  const replica = one as unknown as Replica
  const meter = new RangeLoadMeter(new SeededRandom(1))
  const second = (reads: number): void => {
    for (let i = 0; i < reads; i++) {
      const read = { kind: 'read', rangeId: 2, epochVersion: 1, at: 0, byFollower: false } as const
      one.sampler?.onRequest({ ...read, keys: [String(i % 100)] })
    }
    one.counts.reads += reads
    meter.sample([replica], true)
  }
  for (let i = 0; i < 8; i++) second(100)
  expect(one.sampler, 'load-based splits are off').toBeUndefined()
  meter.splitLoadPerSec = 250
  second(100)
  expect(one.sampler, 'not busy enough').toBeUndefined()
  meter.splitLoadPerSec = 150
  second(100)
  const first = one.sampler
  expect(first).toBeDefined()
  for (let i = 0; i < 8; i++) second(100)
  expect(meter.splitOf(replica)).toMatchObject({ kind: 'key' })

  one.descriptor = { ...one.descriptor, epoch: { version: 2, confVersion: 1 } }
  expect(meter.splitOf(replica), 'the samples are stale').toBeUndefined()
  second(100)
  expect(one.sampler).not.toBe(first)
  expect(meter.splitOf(replica)).toBeUndefined()
  for (let i = 0; i < 8; i++) second(100)
  expect(meter.splitOf(replica)).toMatchObject({ kind: 'key' })

  one.isReadyLeader = false
  second(100)
  expect([one.sampler, meter.splitOf(replica)], 'not the leader').toEqual([undefined, undefined])
  one.isReadyLeader = true
  second(100)
  expect(one.sampler).toBeDefined()
  for (let i = 0; i < 8; i++) second(0)
  expect(one.sampler, 'idle').toBeUndefined()
})

it('has a steady load after five full seconds as leader, and dampens spikes', () => {
  const one = {
    descriptor: { rangeId: 2, start: '', end: null, epoch: { version: 1, confVersion: 1 } },
    isReadyLeader: false,
    sampler: undefined,
    counts: { reads: 0, writes: 0, readBytes: 0, writeBytes: 0, entriesApplied: 0 },
  }
  const held: (typeof one)[] = [one]
  const meter = new RangeLoadMeter(new SeededRandom(1))
  const second = (reads: number): number | undefined => {
    one.counts.reads += reads
    meter.sample(held as unknown as Replica[], true)
    return meter.steadyOf(2)?.readsPerSec
  }
  second(0)
  one.isReadyLeader = true
  // The replica led for only part of the first second.
  expect([20, 300, 300, 300, 300, 300].map(second)).toEqual([...Array(5).fill(undefined), 300])
  for (let i = 0; i < 60; i++) expect(second(i % 2 === 0 ? 200 : 400)).toBeGreaterThan(240)
  expect(Math.abs(second(300)! - 300)).toBeLessThan(20)
  expect(Math.abs(second(900)! - 340)).toBeLessThan(20)
  for (let i = 0; i < 60; i++) second(100)
  expect(Math.abs(second(100)! - 100)).toBeLessThan(10)
  // Losing the leadership resets the average.
  one.isReadyLeader = false
  expect(second(0)).toBeUndefined()
  one.isReadyLeader = true
  expect([500, 500, 500, 500, 500, 500].map(second).at(-1)).toBe(500)
  held.pop()
  second(0)
  expect(meter.steadyOf(2)).toBeUndefined()
})

it('averages over the whole interval for ranges that only sweeps visit', () => {
  const [busy, quiet] = [2, 3].map((rangeId) => ({
    descriptor: { rangeId, start: '', end: null, epoch: { version: 1, confVersion: 1 } },
    isReadyLeader: true,
    sampler: undefined,
    counts: { reads: 0, writes: 0, readBytes: 0, writeBytes: 0, entriesApplied: 0 },
  })) as unknown as [Replica, Replica]
  const meter = new RangeLoadMeter(new SeededRandom(1))
  meter.sample([busy, quiet], true)
  for (let second = 1; second <= 40; second++) {
    busy.counts.reads += 100
    quiet.counts.reads += 10
    const isSweep = second % 10 === 0
    meter.sample(isSweep ? [busy, quiet] : [busy], isSweep)
  }
  expect(Math.round(meter.of(2).readsPerSec)).toBe(100)
  expect(meter.of(3).readsPerSec).toBeCloseTo(10)
  expect(meter.steadyOf(3)?.readsPerSec).toBeCloseTo(10)
  expect(Math.round(meter.total.readsPerSec)).toBe(110)
})

it('drops a removed replica from the total at the next sweep', () => {
  const replica = {
    descriptor: { rangeId: 2, epoch: { version: 1 } },
    counts: { reads: 0, writes: 0, readBytes: 0, writeBytes: 0, entriesApplied: 0 },
  } as Replica
  const meter = new RangeLoadMeter(new SeededRandom(1))
  meter.sample([replica], true)
  replica.counts.reads += 100
  meter.sample([replica], true)
  expect(meter.total.readsPerSec).toBe(50)
  meter.sample([], true)
  expect(meter.total.readsPerSec).toBe(0)
})

it('forgets the steady load of a range that has split', () => {
  const epoch = { version: 1 }
  const replica = {
    descriptor: { rangeId: 2, epoch },
    isReadyLeader: true,
    counts: { reads: 0, writes: 0, readBytes: 0, writeBytes: 0, entriesApplied: 0 },
  } as Replica
  const meter = new RangeLoadMeter(new SeededRandom(1))
  const second = (reads: number): number | undefined => {
    replica.counts.reads += reads
    meter.sample([replica], true)
    return meter.steadyOf(2)?.readsPerSec
  }
  for (let i = 0; i < 20; i++) second(800)
  epoch.version++
  expect([600, 400, 400, 400, 400, 400].map(second)).toEqual([...Array(5).fill(undefined), 400])
})

it('does not count the entries that a leader applied as a follower', () => {
  const counts = { reads: 0, writes: 0, readBytes: 0, writeBytes: 0, entriesApplied: 0 }
  const replica = { descriptor: { rangeId: 2, epoch: { version: 1 } }, isReadyLeader: false, counts }
  const meter = new RangeLoadMeter(new SeededRandom(1))
  const second = (writes: number, entries: number): void => {
    counts.writes += writes
    counts.entriesApplied += entries
    meter.sample([replica as Replica], true)
  }
  for (let i = 0; i < 60; i++) second(0, 10)
  replica.isReadyLeader = true
  second(0, 0)
  for (let i = 0; i < 5; i++) second(500, 10)
  expect(meter.steadyOf(2)).toMatchObject({ writesPerSec: 500, entriesPerSec: 10 })
})
