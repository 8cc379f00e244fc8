import { expect, it } from 'vitest'
import { HandshakeQueue } from './handshake-queue.js'

function setUp(connectionsMax: number) {
  const queue = new HandshakeQueue(connectionsMax)
  const started: string[] = []
  const add = (address: string, count: number) =>
    Array.from({ length: count }, () => () => void started.push(address)).filter((start) =>
      queue.tryAdd(address, start),
    )
  return { queue, started, add }
}

it('runs 16 handshakes for an address, and the next when one ends', () => {
  const { queue, started, add } = setUp(400)
  const added = add('a', 300)
  expect([added.length, started.length]).toEqual([100, 16])
  for (const i of [0, 0, 99]) queue.remove('a', added[i]!)
  expect(started).toHaveLength(17)
  expect([add('b', 300).length, add('c', 300).length]).toEqual([100, 2])
})

it('runs 256 handshakes in all, and lets addresses take turns', () => {
  const { queue, started, add } = setUp(4_096)
  const [first] = Array.from({ length: 16 }, (_, i) => add(`flood ${i}`, 50))
  add('node', 1)
  expect(started).toHaveLength(256)
  for (const i of [0, 1]) queue.remove('flood 0', first![i]!)
  expect(started.slice(256)).toEqual(['flood 0', 'node'])
})
