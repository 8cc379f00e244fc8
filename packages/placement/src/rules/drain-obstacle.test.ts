import { describe, expect, it } from 'vitest'
import { drainObstacle } from './drain-obstacle.js'
import { type SmallCluster, smallCluster } from './testing/small-cluster.js'

const nodes = (count: number): string[] => Array.from({ length: count }, () => '')
const why = (small: SmallCluster, nodeId = 1) => drainObstacle(smallCluster(small), nodeId)

describe('draining a node', () => {
  const ranges = [
    [1, 2, 3],
    [2, 1, 3],
  ]

  it('is blocked by a range that no other node could lead', () => {
    expect(why({ nodes: nodes(3), ranges })).toBeUndefined()
    expect(why({ nodes: nodes(3), ranges, states: { 2: 'draining' } })).toBeUndefined()
    expect(why({ nodes: nodes(3), ranges, states: { 2: 'draining', 3: 'down' } })).toBe(
      'no other node could lead ranges 2 and 3: undrain one that has a replica, bring one back, or add a replica first',
    )
  })

  it('is blocked if it is the only node', () => {
    expect(why({ nodes: nodes(1), ranges: Array.from({ length: 7 }, () => [1]) })).toContain(
      '2, 3, 4, 5, 6, 7 and 1 more',
    )
  })

  it('ignores ranges in which the node is not a voter', () => {
    expect(why({ nodes: nodes(2), ranges: [[2], { on: [2, 1], types: { 1: 'learner' } }] })).toBeUndefined()
    expect(why({ nodes: nodes(2), ranges: [[2]] }, 9)).toBeUndefined()
  })
})
