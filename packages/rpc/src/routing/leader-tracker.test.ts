import { type NodeId, SeededRandom } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, test } from 'vitest'
import { backoffMs, chooseTarget, type LeaderCandidates, LeaderTracker } from './leader-tracker.js'

test.each<[string, Partial<LeaderCandidates>, NodeId]>([
  ['this node first', {}, 2],
  ['the replica after the last one asked', { last: 2 }, 3],
  ['the first replica after the end of the list', { last: 3 }, 1],
  ['a node that is up', { last: 2, isUp: (node) => node === 1 }, 1],
  ['a node that is down if all are', { last: 2, isUp: () => false }, 3],
  ['a node not yet asked', { last: 2, asked: [2, 3] }, 1],
  ['a node already asked rather than one that is down', { last: 2, asked: [1, 2], isUp: (node) => node !== 3 }, 1],
  ['a learner only after voters', { last: 2, learner: 3 } as Partial<LeaderCandidates>, 1],
  ['the first one when this node has no replica', { self: 9 }, 1],
  ['the first one when the last asked has no replica', { last: 9 }, 1],
  ['no node if there are no replicas', { replicas: [] }, 0],
])('the probe goes to %s', (_name, parts, expected) => {
  const { learner } = parts as { learner?: NodeId }
  const replicas = [1, 2, 3].map((nodeId) => ({
    nodeId,
    replicaId: nodeId,
    type: nodeId === learner ? ('learner' as const) : ('voter' as const),
  }))
  expect(chooseTarget({ replicas, self: 2, last: 0, asked: [], isUp: () => true, ...parts })).toBe(expected)
})

test('the backoff doubles up to its maximum, and half of it is jitter', () => {
  const pauses = [0, 1, 2, 3, 4, 5, 6, 10_000]
  expect(pauses.map((n) => backoffMs(n, 1))).toEqual([10, 20, 40, 80, 160, 250, 250, 250])
  for (const n of pauses) expect(backoffMs(n, 0)).toBe(backoffMs(n, 1) / 2)
})

test('a hint is not followed to a node that is down or was just asked', () => {
  const deps = { self: 1, clock: new ManualClock(), random: new SeededRandom(1), isUp: (node: NodeId) => node !== 4 }
  const tracker = new LeaderTracker(deps, () => {})
  tracker.onEnded({ follow: 1 }, 2, tracker.tenure)
  expect([2, 3, 4].map((node) => tracker.mayFollow(node))).toEqual([false, true, false])
})

test.each([
  [3, 1, 4, 4],
  [4, 3, 4, 1],
])('asks every node in turn when one is listed twice: %i %i %i %i', (...nodes) => {
  const replicas = nodes.map((nodeId, i) => ({ replicaId: i + 1, nodeId, type: 'voter' as const }))
  const after = (last: number) => chooseTarget({ replicas, self: 4, last, asked: [], isUp: () => true })
  expect([after(4), after(after(4)), after(after(after(4)))]).toEqual([3, 1, 4])
})
