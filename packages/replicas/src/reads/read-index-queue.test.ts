import { describe, expect, it } from 'vitest'
import { ReadIndexQueue, type WaitingRead } from './read-index-queue.js'

function read(key: string, indexMin = 0): WaitingRead {
  return {
    request: { kind: 'read', rangeId: 2, epochVersion: 1, at: 0, byFollower: false, keys: [key] },
    reply: () => {},
    indexMin,
  }
}

describe('ReadIndexQueue', () => {
  it('serves a round once it is confirmed and its index has applied', () => {
    const reads = new ReadIndexQueue()
    const [a, b, c] = [read('a'), read('b'), read('c')]
    reads.add(a)
    reads.add(b)
    reads.onRoundBegun(1)
    reads.add(c)
    expect(reads.tryTake(100)).toBeUndefined()
    reads.onConfirmed(1, 7)
    expect(reads.tryTake(6)).toBeUndefined()
    expect(reads.tryTake(7)).toEqual([a, b])
    expect(reads.tryTake(100)).toBeUndefined()
    expect(reads.size).toBe(1)
    expect(reads.hasQueued).toBe(true)
  })

  it('never serves a read from a round that began before it arrived', () => {
    const reads = new ReadIndexQueue()
    reads.add(read('a'))
    reads.onRoundBegun(1)
    const late = read('late')
    reads.add(late)
    reads.onConfirmed(1, 3)
    reads.tryTake(3)
    expect(reads.tryTake(3)).toBeUndefined()
    reads.onRoundBegun(2)
    reads.onConfirmed(2, 4)
    expect(reads.tryTake(4)).toEqual([late])
  })

  it('confirms earlier rounds along with a later one', () => {
    const reads = new ReadIndexQueue()
    const [a, b] = [read('a'), read('b')]
    reads.add(a)
    reads.onRoundBegun(1)
    reads.add(b)
    reads.onRoundBegun(2)
    reads.onConfirmed(2, 9)
    expect([reads.tryTake(9), reads.tryTake(9)]).toEqual([[a], [b]])
    expect(reads.size).toBe(0)
  })

  it('holds a read until its own index applies, without blocking others', () => {
    const reads = new ReadIndexQueue()
    const [patient, a, b] = [read('patient', 20), read('a'), read('b')]
    reads.add(patient)
    reads.add(a)
    reads.onRoundBegun(1)
    reads.add(b)
    reads.onRoundBegun(2)
    reads.onConfirmed(2, 9)
    expect([reads.tryTake(19), reads.tryTake(19), reads.tryTake(19)]).toEqual([[a], [b], undefined])
    expect(reads.size).toBe(1)
    expect(reads.tryTake(20)).toEqual([patient])
  })

  it('returns queued and unconfirmed reads exactly once', () => {
    const reads = new ReadIndexQueue()
    const [a, b, c] = [read('a'), read('b'), read('c')]
    reads.add(a)
    reads.onRoundBegun(1)
    reads.add(b)
    reads.onRoundBegun(2)
    reads.add(c)
    expect([reads.takeQueued(), reads.takeQueued(), reads.size]).toEqual([[c], [], 2])
    expect(reads.takeAll()).toEqual([a, b])
    expect(reads.size).toBe(0)
  })
})
