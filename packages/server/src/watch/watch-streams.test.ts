import { Socket } from 'node:net'
import { setImmediate as settled } from 'node:timers/promises'
import { ManualClock } from '@cordillera/base'
import { expect, test } from 'vitest'
import { defaultHttpLimits } from '../limits.js'
import type { ServedWatchItem } from '../served-node.js'
import { WatchStreams } from './watch-streams.js'

function setUp(connectionsMax = 16) {
  const clock = new ManualClock()
  const users = new Map<Socket, string>()
  const limits = { ...defaultHttpLimits, connectionsMax, heldBytesMax: 4_000_000 }
  const streams = new WatchStreams(clock, limits, { userOf: (socket) => users.get(socket) })
  const open = (user: string): Socket => {
    const socket = new Socket()
    users.set(socket, user)
    streams.admit(socket)
    streams.add(socket, { stop: () => {} })
    return socket
  }
  const send = (user: string, item: ServedWatchItem): Socket => {
    const socket = open(user)
    streams.hold(socket, [item])
    return socket
  }
  const stall = (user: string, bytes: number): Socket => {
    const socket = send(user, itemOf(bytes))
    streams.onStalled(socket)
    return socket
  }
  return { clock, streams, open, send, stall }
}

function itemOf(bytes: number): ServedWatchItem {
  return { version: 1, events: [{ type: 'put', key: 'k', value: new Uint8Array(bytes) }] }
}

const destroyedOf = (sockets: readonly Socket[]) => sockets.map(({ destroyed }) => destroyed)

test('one user cannot take all streams', () => {
  const { open } = setUp()
  for (let i = 0; i < 9; i++) open('greedy')
  expect(() => open('greedy')).toThrow('too many watch streams')
  expect(() => open('modest')).not.toThrow()
})

test("a user's stalled streams displace that user's own, not the older stream of another", () => {
  const { stall } = setUp()
  const sockets = [stall('modest', 50_000), ...[1, 2, 3, 4, 5].map(() => stall('greedy', 900_000))]
  expect(destroyedOf(sockets)).toEqual([false, true, true, false, false, false])
})

test('items count before their streams stall, and are refused when only own streams could make room', () => {
  const { streams, send } = setUp()
  const sockets = [1, 2, 3].map(() => send('greedy', itemOf(900_000)))
  expect(() => send('greedy', itemOf(900_000))).toThrow(expect.objectContaining({ code: 'OVERLOADED' }))
  expect(destroyedOf(sockets)).toEqual([false, false, false])
  streams.release(sockets[0]!)
  expect(() => send('greedy', itemOf(900_000))).not.toThrow()
})

test('a user who reads just enough not to stall still makes room for another', () => {
  const { send } = setUp()
  const sockets = [1, 2, 3].map(() => send('greedy', itemOf(900_000)))
  sockets.push(send('modest', itemOf(900_000)))
  expect(destroyedOf(sockets)).toEqual([true, false, false, false])
})

test('users who each stall on one item make room for a smaller one', () => {
  const { send, stall } = setUp()
  const sockets = [stall('a', 990_000), stall('b', 990_000), stall('c', 990_000), send('modest', itemOf(50_000))]
  expect(destroyedOf(sockets)).toEqual([false, true, false, false])
})

test('a second version above the limit costs no stream of a user who holds little', () => {
  const { send, stall } = setUp()
  const sockets = [send('modest', itemOf(20_000)), send('modest', itemOf(20_000)), stall('a', 9_000_000)]
  expect(() => send('b', itemOf(9_000_000))).toThrow('no memory left')
  expect(destroyedOf(sockets)).not.toContain(true)
})

test('a version above the limit reaches all its streams, and leaves the limit to others', () => {
  const { send } = setUp()
  const huge = itemOf(9_000_000)
  const sockets = [send('a', huge), send('a', huge), send('b', huge), send('a', itemOf(1_900_000))]
  expect(() => send('a', itemOf(200_000))).toThrow('no memory left')
  sockets.push(send('a', itemOf(10_000)))
  expect(destroyedOf(sockets)).not.toContain(true)
})

test("a user's streams list in turns, and a stuck page delays the next one only for a second", async () => {
  const { clock, streams, open } = setUp(1_000)
  const begun = new Map<string, (error: Error) => void>()
  const list = (user: string, name: string): Socket => {
    const socket = open(user)
    streams.list(socket, () => new Promise((_, reject) => begun.set(name, reject))).catch(() => {})
    return socket
  }
  for (let i = 0; i < 32; i++) list('many', `first ${i}`)
  const [gone] = ['gone', 'after an end', 'after a second'].map((name) => list('many', name))
  list('other', 'other user')
  gone!.destroy()
  const later = async () => settled().then(() => [...begun.keys()].slice(32))
  expect(await later()).toEqual(['other user'])
  begun.get('first 0')!(new Error('lost'))
  expect(await later()).toEqual(['other user', 'after an end'])
  await clock.advance(1_000)
  expect(await later()).toEqual(['other user', 'after an end', 'after a second'])
})
