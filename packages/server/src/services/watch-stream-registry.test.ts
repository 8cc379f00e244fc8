import { Socket } from 'node:net'
import { setImmediate as settled } from 'node:timers/promises'
import { MemoryBudget } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { WatchItem } from '@cordillera/router'
import { expect, test } from 'vitest'
import { type OpenStream, WatchStreamRegistry } from './watch-stream-registry.js'

function setUp(connectionsMax = 16) {
  const clock = new ManualClock()
  const budget = new MemoryBudget(clock, 3_000_000)
  const streams = new WatchStreamRegistry(clock, budget.pool('watch'), connectionsMax)
  const open = (user: string): OpenStream => {
    const stream = { socket: new Socket(), user, stop: () => {} }
    streams.add(stream)
    return stream
  }
  const send = (user: string, item: WatchItem): OpenStream => {
    const stream = open(user)
    streams.hold(stream, [item])
    return stream
  }
  return { clock, budget, streams, open, send }
}

function itemOf(bytes: number): WatchItem {
  return { version: 1, events: [{ type: 'put', key: 'k', value: new Uint8Array(bytes) }] }
}

test('one user cannot take all streams', () => {
  const { open } = setUp()
  for (let i = 0; i < 8; i++) open('greedy')
  expect(() => open('greedy')).toThrow('too many watch streams')
  expect(() => open('modest')).not.toThrow()
})

test("a user's unsent items leave room for another user, and for small items", () => {
  const { streams, send } = setUp()
  const items = [itemOf(999_000), itemOf(999_000)]
  const [first] = items.map((item) => send('greedy', item))
  expect(() => send('greedy', itemOf(50_000))).toThrow(expect.objectContaining({ code: 'OVERLOADED' }))
  send('greedy', itemOf(10_000))
  send('modest', itemOf(500_000))
  streams.release(first!, items.slice(0, 1))
  expect(() => send('greedy', itemOf(50_000))).not.toThrow()
})

test('a version above the limit reaches all its streams, but a second one does not fit', () => {
  const { send } = setUp()
  const huge = itemOf(9_000_000)
  for (const user of ['a', 'a', 'b']) send(user, huge)
  expect(() => send('b', itemOf(9_000_000))).toThrow('no memory left')
  expect(() => send('b', itemOf(900_000))).not.toThrow()
})

test('a stream that lags behind takes over the cost of a shared item, or is disconnected', () => {
  const { budget, streams, send } = setUp()
  const [own, shared] = [itemOf(1_400_000), itemOf(900_000)]
  const stalled = send('greedy', own)
  const all = ['quick', 'greedy', 'slow'].map((user) => send(user, shared))
  streams.release(all[0]!, [shared])
  expect(all.map(({ socket }) => socket.destroyed)).toEqual([false, true, false])
  expect([...budget.pool('watch').users.keys()]).toEqual(['greedy', 'slow'])
  for (const stream of [...all, stalled]) streams.release(stream, [own, shared])
  expect(budget.bytes).toBe(0)
})

test("a user's streams list in turns, and a stuck page delays the next one only for a second", async () => {
  const { clock, streams, open } = setUp(1_000)
  const begun = new Map<string, (error: Error) => void>()
  const list = (user: string, name: string): void => {
    streams.list(open(user), () => new Promise((_, reject) => begun.set(name, reject))).catch(() => {})
  }
  for (let i = 0; i < 32; i++) list('many', `first ${i}`)
  for (const name of ['after an end', 'after a second']) list('many', name)
  list('other', 'other user')
  const later = async () => settled().then(() => [...begun.keys()].slice(32))
  expect(await later()).toEqual(['other user'])
  begun.get('first 0')!(new Error('lost'))
  expect(await later()).toEqual(['other user', 'after an end'])
  await clock.advance(1_000)
  expect(await later()).toEqual(['other user', 'after an end', 'after a second'])
})
