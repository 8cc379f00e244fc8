import { expect, it } from 'vitest'
import { stopObstacle, type Unavailability } from './stop-obstacle.js'
import { type SmallCluster, smallCluster } from './testing/small-cluster.js'

const nodes = ['', '', '', '', '']
const on = [1, 2, 3]
const nobody = { silent: [], stopping: [], permitted: [], quarantined: [], lagging: [], brokenLinks: [] }
const why = (small: Omit<SmallCluster, 'nodes'>, unavailability: Partial<Unavailability> = {}) =>
  stopObstacle(smallCluster({ nodes, ...small }), 1, { ...nobody, ...unavailability })

it('a node may stop if the others keep every majority', () => {
  expect(why({ ranges: [on], states: { 2: 'draining', 4: 'down' } })).toBeUndefined()
  expect(why({ ranges: [[1, 2, 3, 4, 5]], states: { 5: 'down' } })).toBeUndefined()
})

it('ranges in which the node does not vote do not matter', () => {
  const ranges = [[2, 3], { on: [2, 1], types: { 1: 'learner' } }] as const
  expect(why({ ranges, states: { 3: 'down' } })).toBeUndefined()
})

it('the obstacle names the ranges and the voters that do not count', () => {
  expect(why({ ranges: [on, on, { on: [1, 2, 4], behind: [4] }], states: { 3: 'down' } })).toBe(
    'node 1 is needed for the majority of ranges 2 and 3: node 3 is down; and of range 4: node 4 is still catching up',
  )
  expect(why({ ranges: [on] }, { silent: [2], stopping: [3] })).toContain('node 2 is down and node 3 is stopping')
  expect(why({ ranges: [on] }, { quarantined: [203] })).toContain('node 3 is quarantined')
  expect(why({ ranges: [on] }, { lagging: [203] })).toContain('node 3 is still catching up')
  expect(why({ ranges: [{ on, leader: 0 }] })).toContain('no leader')
  const state = smallCluster({ nodes, ranges: [on] })
  const sick = state.nodes.map((node) => ({ ...node, isUnhealthy: node.nodeId === 2 }))
  expect(stopObstacle({ ...state, nodes: sick }, 1)).toContain('node 2 has a slow or full disk')
  expect(stopObstacle({ ...state, nodes: sick }, 2)).toBeUndefined()
})

it('learners and planned replicas do not count', () => {
  expect(why({ ranges: [{ on, types: { 3: 'learner' } }] })).toContain('too few')
  expect(why({ ranges: [[1, 2]], underWay: [{ kind: 'add-replica', rangeId: 2, to: 3 }] })).toContain('too few')
})

it.each([3, 4])('a joint configuration needs both majorities (node %i is down)', (down) => {
  const ranges = [{ on: [1, 2, 3, 4], types: { 3: 'outgoing', 4: 'incoming' } }] as const
  expect(why({ ranges })).toBeUndefined()
  expect(why({ ranges, states: { [down]: 'down' } })).toContain(`node ${down} is down`)
})

it('a broken link matters only if no other node can relay it', () => {
  const brokenLinks = [{ from: 2, to: 3 }]
  expect(why({ ranges: [on] }, { brokenLinks })).toBeUndefined()
  expect(why({ ranges: [on] }, { brokenLinks, silent: [4], stopping: [5] })).toContain('only through node 1')
})

it("another machine's permit is an obstacle, but a sibling's is not", () => {
  expect(why({ ranges: [on] }, { permitted: [1, 5] })).toContain('node 5 is stopping first')
  const state = smallCluster({ nodes, ranges: [on] })
  const siblings = state.nodes.map((node) => (node.nodeId === 5 ? { ...node, machine: 1 } : node))
  expect(stopObstacle({ ...state, nodes: siblings }, 1, { ...nobody, permitted: [1, 5] })).toBeUndefined()
})
