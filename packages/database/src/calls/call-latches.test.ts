import { hashOfKey } from '@cordillera/base'
import * as fc from 'fast-check'
import { beforeEach, describe, expect, it } from 'vitest'
import { CallLatches, type ClearLatch } from './call-latches.js'

let latches: CallLatches
let started: string[]
beforeEach(() => {
  latches = new CallLatches()
  started = []
})

function write(name: string, ...keys: string[]): void {
  latches.whenFree(keys, () => started.push(name))
}

describe('a write', () => {
  it('starts synchronously if no call has latched its keys', () => {
    latches.beginRead('b')
    latches.beginSpan('c', 'd')
    expect(latches.isFree('a')).toBe(true)
    write('a', 'a', 'bb', 'd')
    expect(started).toEqual(['a'])
  })

  it('waits for earlier reads of its key, but not for later ones', () => {
    const first = latches.beginRead('k')
    const second = latches.beginRead('k')
    write('w', 'k')
    const later = latches.beginRead('k')
    latches.endRead(first)
    expect(started).toEqual([])
    latches.endRead(second)
    expect(started).toEqual(['w'])
    expect(latches.isFree('k')).toBe(false)
    latches.endRead(later)
    expect(latches.isFree('k')).toBe(true)
  })

  it('tells two keys with the same hash apart', () => {
    const [a, b] = ['k32728', 'k261234']
    expect(hashOfKey(a)).toBe(hashOfKey(b))
    const ofA = latches.beginRead(a)
    expect(latches.isFree(b)).toBe(true)
    const ofB = latches.beginRead(b)
    write('a', a)
    write('b', b)
    const laterOfB = latches.beginRead(b)
    latches.endRead(ofA)
    expect([started, latches.isFree(a), latches.isFree(b)]).toEqual([['a'], true, false])
    latches.endRead(ofB)
    expect([started, latches.isFree(b)]).toEqual([['a', 'b'], false])
    latches.endRead(laterOfB)
    expect(latches.isFree(b)).toBe(true)
  })

  it('also waits for reads that precede an earlier write', () => {
    const first = latches.beginRead('k')
    write('one', 'k')
    const later = latches.beginRead('k')
    write('two', 'k')
    latches.endRead(later)
    expect(started).toEqual([])
    latches.endRead(first)
    expect(started).toEqual(['one', 'two'])
    expect(latches.isFree('k')).toBe(true)
  })

  it('waits for spans that hold one of its keys', () => {
    const [left, right] = [latches.beginSpan('a', 'c'), latches.beginSpan('c', 'e')]
    write('b', 'b')
    write('both', 'b', 'c', 'd')
    write('e', 'e')
    expect(started).toEqual(['e'])
    latches.endSpan(right)
    latches.endSpan(right)
    expect(started).toEqual(['e'])
    latches.endSpan(left)
    expect(started).toEqual(['e', 'b', 'both'])
  })

  it('starts before later writes of the same key', () => {
    const span = latches.beginSpan('a', 'z')
    const read = latches.beginRead('k')
    write('one', 'k')
    latches.endSpan(span)
    write('two', 'k')
    latches.endRead(read)
    expect(started).toEqual(['one', 'two'])
  })
})

it('a clear waits for reads in it and for spans that overlap it', () => {
  const [inside, outside] = [latches.beginRead('m'), latches.beginRead('z')]
  const [overlapping, beside] = [latches.beginSpan('a', 'n'), latches.beginSpan('p', 'q')]
  latches.beginClear('m', 'p', () => started.push('span'))
  latches.endRead(outside)
  latches.endSpan(beside)
  latches.endSpan(overlapping)
  expect(started).toEqual([])
  latches.endRead(inside)
  expect(started).toEqual(['span'])
})

it('orders clears and writes as if each waited for all earlier clears that it overlaps', async () => {
  const letter = fc.constantFrom(...'abcdefgh')
  const calls = fc.array(fc.record({ kind: fc.constantFrom('clear', 'write', 'end'), a: letter, b: letter }), {
    size: 'medium',
  })
  await fc.assert(
    fc.property(calls, (steps) => {
      const latches = new CallLatches()
      const all: { start: string; end: string; latch?: ClearLatch; phase: 'waiting' | 'started' | 'ended' }[] = []
      for (const { kind, a, b } of steps) {
        if (kind === 'end') {
          const running = all.filter(({ latch, phase }) => latch !== undefined && phase === 'started')
          const clear = running[a.charCodeAt(0) % running.length]
          if (clear === undefined) continue
          clear.phase = 'ended'
          latches.endClear(clear.latch!)
        } else if (kind === 'write' || a < b) {
          const call: (typeof all)[number] = { start: a, end: kind === 'write' ? `${a}\0` : b, phase: 'waiting' }
          const run = (): void => void Object.assign(call, { phase: 'started' })
          if (kind === 'clear') call.latch = latches.beginClear(a, b, run)
          else if (latches.isFree(a)) run()
          else latches.whenFree([a], run)
          all.push(call)
        }
        for (const [i, { start, end, phase }] of all.entries()) {
          const holders = all.slice(0, i).filter((one) => one.latch !== undefined && one.phase !== 'ended')
          expect(phase === 'waiting').toBe(holders.some((one) => one.start < end && start < one.end))
        }
      }
    }),
  )
})

it('keeps one waiter for each of many clears of one span', () => {
  const clears = Array.from({ length: 1_000 }, () => latches.beginClear('a', 'z', () => {}))
  write('last', 'k')
  expect(clears.flatMap(({ waiters }) => waiters)).toHaveLength(1_000)
})

it('frees a key whose first update ends after a long chain of aborted ones', () => {
  const [first, ...aborted] = Array.from({ length: 20_000 }, () => latches.beginUpdate('k', false, () => {}))
  for (const latch of aborted) latches.endUpdate(latch)
  latches.endUpdate(first!)
  expect(latches.isFree('k')).toBe(true)
})
