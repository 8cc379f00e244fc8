import { describe, expect, it } from 'vitest'
import { decide } from './decide.js'
import { decideDecommission } from './decommission.js'
import { explainRange } from './explain.js'
import { type SmallCluster, smallCluster } from './testing/small-cluster.js'

const nodes = (count: number): string[] => Array.from({ length: count }, () => '')
const ask = (small: SmallCluster, nodeId = 1) => decideDecommission(smallCluster(small), nodeId)

describe('a decommission', () => {
  it('is possible if the replicas fit on the other nodes', () => {
    expect(
      ask({
        nodes: nodes(4),
        ranges: [
          [1, 2, 3],
          [2, 3, 4],
        ],
      }),
    ).toEqual({
      verdict: 'possible',
      code: 'can-be-emptied',
      detail: '1 range has a replica on node 1; all of them can move',
    })
    expect(ask({ nodes: nodes(2), ranges: [[1]] }).verdict).toBe('possible')
    expect(ask({ nodes: nodes(3), ranges: [[1]], settings: { replicas: 1 } }).verdict).toBe('possible')
  })

  it('is blocked with a remedy if it could not finish', () => {
    expect(ask({ nodes: nodes(3), ranges: [[1, 2, 3]] })).toMatchObject({
      verdict: 'blocked',
      code: 'too-few-nodes',
      detail: '3 replicas on 3 nodes: add a node or lower the replicas setting',
    })
    expect(ask({ nodes: nodes(4), states: { 4: 'down' }, ranges: [[1, 2, 3]] })).toMatchObject({
      code: 'too-few-live-nodes',
      detail:
        'without node 1, 2 nodes accept replicas and 3 are needed: bring back node 4, add a node, or lower the replicas setting',
    })
    expect(ask({ nodes: nodes(1), ranges: [[1]] }).code).toBe('last-node')
    expect(ask({ nodes: nodes(4), ranges: [] }, 9).code).toBe('unknown-node')
    expect(ask({ nodes: nodes(4), ranges: [[1, 2, 3]], settings: { placementEnabled: false } }).code).toBe(
      'placement-off',
    )
    const lost = ask({ nodes: nodes(6), states: { 2: 'dead', 3: 'dead' }, ranges: [[1, 2, 3]] })
    expect(lost).toMatchObject({ code: 'no-quorum', detail: expect.stringContaining('range 2 ') })
  })

  it('does not count on a node that is already leaving', () => {
    const small: SmallCluster = { nodes: nodes(4), states: { 4: 'decommissioning' }, ranges: [[1, 2, 3]] }
    expect(ask(small)).toMatchObject({ verdict: 'blocked', code: 'too-few-nodes' })
  })

  it('removes no replica if two nodes are wrongly leaving at once', () => {
    const state = smallCluster({
      nodes: nodes(4),
      states: { 3: 'decommissioning', 4: 'decommissioning' },
      ranges: [
        [1, 2, 3],
        [2, 3, 4],
      ],
    })
    const kinds = decide(state).map(({ operator }) => operator.kind)
    expect(kinds).not.toContain('remove-replica')
    expect(explainRange(state, 2).find(({ kind }) => kind === 'keep-replicas')).toMatchObject({ code: 'no-target' })
  })

  it('of a dead node is possible', () => {
    expect(ask({ nodes: nodes(4), states: { 1: 'dead' }, ranges: [[2, 1, 3]] }).verdict).toBe('possible')
  })

  it('reports its progress and obstacles while it runs', () => {
    const states = { 1: 'decommissioning' } as const
    expect(
      ask({
        nodes: nodes(4),
        states,
        ranges: [
          [2, 1, 3],
          [1, 2, 3],
        ],
      }).detail,
    ).toBe('2 ranges have a replica on node 1; all of them can move')
    expect(ask({ nodes: nodes(4), states: { ...states, 4: 'down' }, ranges: [[2, 1, 3]] }).code).toBe(
      'too-few-live-nodes',
    )
    expect(ask({ nodes: nodes(4), states, ranges: [[2, 3, 4]] })).toMatchObject({ verdict: 'done', code: 'empty' })
  })
})
