import { expect, it } from 'vitest'
import { isLinkQueued, type PeerSecond } from './link-queue.js'

const peer = (bytes: number, queueMs: number, idleMs = 0.2): PeerSecond => ({
  bytes,
  idleMs,
  leastMs: idleMs + queueMs,
})

it.each<[string, PeerSecond[], boolean]>([
  ['writes queue for both followers', [peer(5e5, 40), peer(5e5, 60)], true],
  ['a fast link has a short queue', [peer(6e7, 3), peer(6e7, 3)], true],
  ["clients' traffic delays the pings of idle peers", [peer(500, 40), peer(500, 40)], true],
  ['fair queueing lets the pings of an idle peer pass', [peer(5e5, 40), peer(5e5, 40), peer(500, 0)], true],
  ['one peer is slow', [peer(5e5, 0.5), peer(1e5, 200)], false],
  ["the leader's link is full, seen from a follower", [peer(5e5, 40), peer(500, 0)], false],
  ['there is only one peer', [peer(5e5, 40)], false],
  ['distant peers have some jitter', [peer(5e5, 10, 80), peer(5e5, 10, 80)], false],
])('%s', (_, peers, isQueued) => {
  expect(isLinkQueued(peers)).toBe(isQueued)
})
