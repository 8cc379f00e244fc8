import { Socket } from 'node:net'
import { ManualClock } from '@cordillera/base'
import { expect, test } from 'vitest'
import { defaultHttpLimits } from '../limits.js'
import type { ServedWatchItem } from '../served-node.js'
import { WatchStreams } from './watch-streams.js'

function setUp() {
  const users = new Map<Socket, string>()
  const limits = { ...defaultHttpLimits, connectionsMax: 16, heldBytesMax: 4_000_000 }
  const streams = new WatchStreams(new ManualClock(), limits, { userOf: (socket) => users.get(socket) })
  const open = (user: string): Socket => {
    const socket = new Socket()
    users.set(socket, user)
    streams.admit(socket)
    streams.add(socket, { stop: () => {} })
    return socket
  }
  const stall = (user: string, bytes: number): Socket => {
    const socket = open(user)
    const item: ServedWatchItem = {
      version: 1,
      events: [{ type: 'put', key: 'k', value: new Uint8Array(bytes) }],
    }
    streams.onStalled(socket, [item])
    return socket
  }
  return { open, stall }
}

test('one user cannot take all streams', () => {
  const { open } = setUp()
  for (let i = 0; i < 9; i++) open('greedy')
  expect(() => open('greedy')).toThrow('too many watch streams')
  expect(() => open('modest')).not.toThrow()
})

test("a user's stalled streams displace that user's own, not the older stream of another", () => {
  const { stall } = setUp()
  const sockets = [stall('modest', 50_000), ...[200_000, 200_000, 200_000, 900_000].map((n) => stall('greedy', n))]
  expect(sockets.map(({ destroyed }) => destroyed)).toEqual([false, true, true, true, false])
})
