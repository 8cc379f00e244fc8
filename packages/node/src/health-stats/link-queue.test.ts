import { expect, it } from 'vitest'
import { isLinkQueued, type PeerPingSample } from './link-queue.js'

const peer = (bytes: number, queueMs: number, idleMs = 0.2): PeerPingSample => ({
  bytes,
  idleMs,
  leastMs: idleMs + queueMs,
  peerLagMs: 0,
})
const lagging = (peerLagMs: number, queueMs: number): PeerPingSample => ({ ...peer(5e5, queueMs), peerLagMs })
const NO_PONG = Number.POSITIVE_INFINITY

it.each<[string, PeerPingSample[], boolean]>([
  ['writes queue for both followers', [peer(5e5, 40), peer(5e5, 60)], true],
  ['a fast link has a short queue', [peer(6e7, 3), peer(6e7, 3)], true],
  ["clients' traffic delays the pings of idle peers", [peer(500, 40), peer(500, 40)], true],
  ['fair queueing lets the pings of an idle peer pass', [peer(5e5, 40), peer(5e5, 40), peer(500, 0)], true],
  ['one peer is slow', [peer(5e5, 0.5), peer(1e5, 200)], false],
  ["the leader's link is full, seen from a follower", [peer(5e5, 40), peer(500, 0)], false],
  ['there is only one peer', [peer(5e5, 40)], false],
  ['distant peers have some jitter', [peer(5e5, 10, 80), peer(5e5, 10, 80)], false],
  ['both followers are short of CPU time', [lagging(40, 60), lagging(40, 60)], false],
  ['one follower is short of CPU time, and the link of the other is full', [lagging(40, 60), peer(5e5, 60)], false],
  ['the queue is longer than the lag of the followers explains', [lagging(40, 200), lagging(40, 200)], true],
  ['two other peers see the queue', [lagging(40, 60), peer(5e5, 60), peer(5e5, 60)], true],
  ['the quick ping of a lagging peer still counts', [lagging(40, 0), peer(5e5, 60), peer(5e5, 60)], false],
  ['no pong gets through the queue', [lagging(1, NO_PONG), lagging(1, NO_PONG)], true],
  ['no pong comes from blocked followers', [lagging(700, NO_PONG), lagging(700, NO_PONG)], false],
])('%s', (_, peers, isQueued) => {
  expect(isLinkQueued(peers, 0)).toBe(isQueued)
})

it("the node's own lag explains a short wait, but not a long one", () => {
  expect(isLinkQueued([peer(5e5, 60), peer(5e5, 60)], 40)).toBe(false)
  expect(isLinkQueued([peer(5e5, 200), peer(5e5, 200)], 40)).toBe(true)
})
