import fc from 'fast-check'
import { beforeEach, describe, expect, it } from 'vitest'
import { CallOrder, type ClearHold } from './call-order.js'

let order: CallOrder
let started: string[]
beforeEach(() => {
  order = new CallOrder()
  started = []
})

function write(name: string, ...keys: string[]): void {
  order.whenFree(keys, () => started.push(name))
}

describe('a write', () => {
  it('starts synchronously if nothing holds its keys', () => {
    order.beginRead('b')
    order.beginSpan('c', 'd')
    expect(order.isFree('a')).toBe(true)
    write('a', 'a', 'bb', 'd')
    expect(started).toEqual(['a'])
  })

  it('waits for earlier reads of its key, but not for later ones', () => {
    const first = order.beginRead('k')
    const second = order.beginRead('k')
    write('w', 'k')
    const later = order.beginRead('k')
    order.endRead(first)
    expect(started).toEqual([])
    order.endRead(second)
    expect(started).toEqual(['w'])
    expect(order.isFree('k')).toBe(false)
    order.endRead(later)
    expect(order.isFree('k')).toBe(true)
  })

  it('also waits for reads that precede an earlier write', () => {
    const first = order.beginRead('k')
    write('one', 'k')
    const later = order.beginRead('k')
    write('two', 'k')
    order.endRead(later)
    expect(started).toEqual([])
    order.endRead(first)
    expect(started).toEqual(['one', 'two'])
    expect(order.isFree('k')).toBe(true)
  })

  it('waits for spans that hold one of its keys', () => {
    const [left, right] = [order.beginSpan('a', 'c'), order.beginSpan('c', 'e')]
    write('b', 'b')
    write('both', 'b', 'c', 'd')
    write('e', 'e')
    expect(started).toEqual(['e'])
    order.endSpan(right)
    order.endSpan(right)
    expect(started).toEqual(['e'])
    order.endSpan(left)
    expect(started).toEqual(['e', 'b', 'both'])
  })

  it('starts before later writes of the same key', () => {
    const span = order.beginSpan('a', 'z')
    const read = order.beginRead('k')
    write('one', 'k')
    order.endSpan(span)
    write('two', 'k')
    order.endRead(read)
    expect(started).toEqual(['one', 'two'])
  })
})

it('a clear waits for reads in it and for spans that overlap it', () => {
  const [inside, outside] = [order.beginRead('m'), order.beginRead('z')]
  const [overlapping, beside] = [order.beginSpan('a', 'n'), order.beginSpan('p', 'q')]
  order.beginClear('m', 'p', () => started.push('span'))
  order.endRead(outside)
  order.endSpan(beside)
  order.endSpan(overlapping)
  expect(started).toEqual([])
  order.endRead(inside)
  expect(started).toEqual(['span'])
})

it('orders clears and writes as if each waited for all earlier clears that it overlaps', () => {
  const letter = fc.constantFrom(...'abcdefgh')
  const calls = fc.array(fc.record({ kind: fc.constantFrom('clear', 'write', 'end'), a: letter, b: letter }), {
    size: 'medium',
  })
  fc.assert(
    fc.property(calls, (steps) => {
      const order = new CallOrder()
      const all: { start: string; end: string; hold?: ClearHold; phase: 'waiting' | 'started' | 'ended' }[] = []
      for (const { kind, a, b } of steps) {
        if (kind === 'end') {
          const running = all.filter(({ hold, phase }) => hold !== undefined && phase === 'started')
          const clear = running[a.charCodeAt(0) % running.length]
          if (clear === undefined) continue
          clear.phase = 'ended'
          order.endClear(clear.hold!)
        } else if (kind === 'write' || a < b) {
          const call: (typeof all)[number] = { start: a, end: kind === 'write' ? `${a}\0` : b, phase: 'waiting' }
          const run = (): void => void Object.assign(call, { phase: 'started' })
          if (kind === 'clear') call.hold = order.beginClear(a, b, run)
          else if (order.isFree(a)) run()
          else order.whenFree([a], run)
          all.push(call)
        }
        for (const [i, { start, end, phase }] of all.entries()) {
          const holders = all.slice(0, i).filter((one) => one.hold !== undefined && one.phase !== 'ended')
          expect(phase === 'waiting').toBe(holders.some((one) => one.start < end && start < one.end))
        }
      }
    }),
  )
})

it('keeps one waiter for each of many clears of one span', () => {
  const holds = Array.from({ length: 1_000 }, () => order.beginClear('a', 'z', () => {}))
  write('last', 'k')
  expect(holds.flatMap(({ waiters }) => waiters)).toHaveLength(1_000)
})

it('frees a key whose first update ends after a long chain of aborted ones', () => {
  const [first, ...aborted] = Array.from({ length: 20_000 }, () => order.beginUpdate('k', false, () => {}))
  for (const hold of aborted) order.endUpdate(hold)
  order.endUpdate(first!)
  expect(order.isFree('k')).toBe(true)
})
