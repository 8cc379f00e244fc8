import { Socket } from 'node:net'
import { ManualClock } from '@cordillera/base'
import { expect, test } from 'vitest'
import { HeldBytes, SMALL_BYTES } from './held-bytes.js'

const clock = new ManualClock()

test('the memory of a connection counts until it is released or the connection closes', async () => {
  const held = new HeldBytes(clock, 100_000)
  const [one, other] = [new Socket(), new Socket()]
  expect(held.tryResize(one, 0, 60_000)).toBe(true)
  expect(held.tryResize(other, 0, 60_000)).toBe(false)
  expect(held.tryResize(other, 0, SMALL_BYTES)).toBe(true)
  expect(held.bytes).toBe(60_000)
  expect(held.tryResize(one, 60_000, 30_000)).toBe(true)
  expect(held.tryResize(other, 0, 60_000)).toBe(true)
  const closed = new Promise((resolve) => other.once('close', resolve))
  other.destroy()
  await closed
  expect(held.bytes).toBe(30_000)
  expect(held.tryResize(other, 60_000, 0)).toBe(true)
  expect(held.bytes).toBe(30_000)
})

test('work waits for room in the order of its arrival, until its deadline', async () => {
  const held = new HeldBytes(clock, 1_000_000)
  await held.reserve(800_000, clock.now() + 1_000)
  const order: string[] = []
  const late = held.reserve(600_000, clock.now() + 10).catch(({ code }) => order.push(code))
  const large = held.reserve(900_000, clock.now() + 1_000).then(() => order.push('large'))
  const small = held.reserve(100_000, clock.now() + 1_000).then(() => order.push('small'))
  await clock.run(late)
  held.release(800_000)
  await Promise.all([large, small])
  expect(order).toEqual(['OVERLOADED', 'large', 'small'])
  expect(held.bytes).toBe(1_000_000)
})

test('slow clients are cut off when others need the memory', async () => {
  const held = new HeldBytes(clock, 100_000)
  const [slow, other] = [new Socket(), new Socket()]
  held.tryResize(slow, 0, 60_000)
  await clock.run(new Promise<void>((resolve) => void clock.after(60_000, resolve)))
  expect(held.tryResize(other, 0, 40_000)).toBe(true)
  expect(slow.destroyed).toBe(false)
  const reserved = held.reserve(50_000, clock.now() + 1_000)
  expect([slow.destroyed, other.destroyed]).toEqual([true, false])
  await reserved
})
