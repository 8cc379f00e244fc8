import { expect, test } from 'vitest'
import { decide } from './decide.js'
import { decideDecommission } from './decommission.js'
import { drainObstacle } from './drain-obstacle.js'
import { explainRange } from './explain.js'
import { stopObstacle } from './stop-obstacle.js'
import { smallCluster } from './testing/small-cluster.js'

const ONE_MACHINE = { nodes: ['', '', ''], machines: { 2: 1, 3: 1 } }
const THREE_MACHINES = { nodes: ['', '', '', '', '', ''], machines: { 4: 1, 5: 2, 6: 3 } }

test('siblings do not raise the number of copies, even of the system range', () => {
  expect(decide(smallCluster({ ...ONE_MACHINE, ranges: [{ rangeId: 1, on: [1] }, [2]] }))).toEqual([])
  expect(decide(smallCluster({ ...THREE_MACHINES, ranges: [{ rangeId: 1, on: [1, 2, 3] }] }))).toEqual([])
})

test('the only copy of the system range stays where it is, and so does one range beside it', () => {
  const system = { rangeId: 1, on: [1] }
  expect(decide(smallCluster({ ...ONE_MACHINE, ranges: [system, [1]] }))).toEqual([])
  const moves = decide(smallCluster({ ...ONE_MACHINE, ranges: [system, [1], [1]] }))
  expect(moves.map(({ operator }) => operator.rangeId === 1)).toEqual([false])
})

test('a sibling replaces a dead process, but no other machine takes a second copy', () => {
  const ranges = [[1, 2, 3]]
  expect(decide(smallCluster({ ...THREE_MACHINES, ranges, states: { 3: 'dead' } }))).toMatchObject([
    { operator: { from: 3, to: 6 } },
  ])
  expect(decide(smallCluster({ ...THREE_MACHINES, ranges, states: { 3: 'dead', 6: 'dead' } }))).toEqual([])
})

test('a range gets no replica while the machine of one of its nodes is unknown', () => {
  expect(decide(smallCluster({ ...THREE_MACHINES, ranges: [[1, 7]] }))).toEqual([])
})

test('a process may not stop or drain while its sibling is needed', () => {
  const state = smallCluster({ ...THREE_MACHINES, ranges: [[4, 2, 3]], states: { 3: 'down' } })
  for (const nodeId of [1, 4]) expect(stopObstacle(state, nodeId)).toContain('node 1 is needed')
  expect(stopObstacle(state, 6)).toBeUndefined()
  expect(drainObstacle(smallCluster({ ...ONE_MACHINE, ranges: [[2]] }), 1)).toContain('range 2')
})

test('a process can be decommissioned even if its machine cannot', () => {
  const three = smallCluster({ ...THREE_MACHINES, ranges: [[4, 2, 3]] })
  expect(decideDecommission(three, 1).code).toBe('too-few-nodes')
  expect(decideDecommission(three, 4).verdict).toBe('possible')
  const one = smallCluster({ ...ONE_MACHINE, ranges: [[2]] })
  expect(decideDecommission(one, 1).code).toBe('last-node')
  expect(decideDecommission(one, 2).verdict).toBe('possible')
})

test.each([
  [2, [1, 0, 0], 'load'],
  [1, [1, 0, 0], 'no-room'],
  [2, [1, 1, 0], 'no-room'],
  [3, [1, 1, 0], 'load'],
])('with %i cores and siblings as busy as %j, the verdict on a split is %s', (cores, utilizations, code) => {
  const ranges = [{ on: [1], writesPerSec: 9_000, loadSplit: { kind: 'key', key: 'default\x00m' } }] as const
  const verdicts = explainRange(smallCluster({ ...ONE_MACHINE, cores, utilizations, ranges }), 2)
  expect(verdicts.find(({ kind }) => kind === 'split')?.code).toBe(code)
})
