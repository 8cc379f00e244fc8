import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { HandshakeQueue } from './handshake-queue.js'

function setUp(connectionsMax: number) {
  const clock = new ManualClock()
  const queue = new HandshakeQueue(clock, connectionsMax)
  const started: string[] = []
  const add = (address: string, count: number) =>
    Array.from({ length: count }, () => () => void started.push(address)).filter((start) =>
      queue.tryAdd(address, start),
    )
  return { clock, queue, started, add }
}

it('runs 16 handshakes for an address, and the next when one ends', () => {
  const { clock, queue, started, add } = setUp(400)
  const added = add('a', 300)
  clock.turn()
  expect([added.length, started.length]).toEqual([100, 16])
  for (const i of [99, 99, 0]) queue.remove('a', added[i]!)
  clock.turn()
  expect(started).toHaveLength(17)
  expect([add('b', 300).length, add('c', 300).length]).toEqual([100, 2])
})

it('runs 256 handshakes in all, and lets addresses take turns', () => {
  const { clock, queue, started, add } = setUp(4_096)
  const [first] = Array.from({ length: 16 }, (_, i) => add(`flood ${i}`, 50))
  clock.turn()
  add('node', 2)
  clock.turn()
  expect(started).toHaveLength(256)
  for (const i of [47, 48, 49]) queue.remove('flood 0', first![i]!)
  clock.turn()
  expect(started.slice(256)).toEqual(['node', 'flood 0', 'node'])
})

it.each([1, 1_000])('accepts a crowd from %i addresses, and then starts with the newest', (addresses) => {
  const { clock, queue } = setUp(4_096)
  const started: number[] = []
  for (let i = 0; i < 1_000; i++) {
    queue.tryAdd(`${i % addresses}`, () => void started.push(i))
    clock.step()
  }
  clock.step()
  expect(started).toEqual(Array.from({ length: 16 }, (_, i) => 999 - i))
})

it('starts handshakes although every turn brings a connection', () => {
  const { clock, started, add } = setUp(4_096)
  for (let nowMs = 0; nowMs <= 200; nowMs += 10) {
    clock.now = () => nowMs
    add('a', 1)
    clock.step()
  }
  expect(started).toHaveLength(16)
})
