import type { NodeId } from '@cordillera/base'
import { expect, test } from 'vitest'
import type { ClusterState } from './cluster-state.js'
import { decide } from './decide.js'
import { type SmallCluster, smallCluster } from './testing/small-cluster.js'

const BUSY = { writesPerSec: 100, writeBytesPerSec: 1e6 }
const hosts = (count: number): string[] => Array(count).fill('')
const busyRanges = (count: number, on: readonly NodeId[]) => Array.from({ length: count }, () => ({ on, ...BUSY }))

function withSlow(slow: readonly NodeId[], small: SmallCluster, isOnlySlow = true): ClusterState {
  const state = smallCluster(small)
  const nodes = state.nodes.map((node) =>
    slow.includes(node.nodeId) ? { ...node, isUnhealthy: true, isOnlySlow, bottlenecks: ['disk' as const] } : node,
  )
  return { ...state, nodes }
}

const operatorsOf = (state: ClusterState) => decide(state).map(({ operator }) => operator)
const targetsOf = (state: ClusterState): NodeId[] =>
  operatorsOf(state).flatMap((operator) => ('to' in operator ? operator.to : []))

test('nodes whose load makes their disks slow give replicas to new nodes', () => {
  const state = withSlow([1, 2, 3], { nodes: hosts(6), ranges: busyRanges(12, [1, 2, 3]) })
  expect(operatorsOf(state)).toContainEqual(expect.objectContaining({ kind: 'replace-replica' }))
})

test('a range that fills slow disks splits once there are new nodes', () => {
  const range = { on: [1, 2, 3], ...BUSY, loadSplit: { kind: 'key', key: 'default\x00m' } } as const
  expect(operatorsOf(withSlow([1, 2, 3], { nodes: hosts(6), ranges: [range] }))).toMatchObject([{ kind: 'split' }])
})

test('a dead node is replaced although all other disks are slow, unless they are also full', () => {
  const small = { nodes: hosts(4), states: { 3: 'dead' }, ranges: busyRanges(1, [1, 2, 3]) } as const
  expect(targetsOf(withSlow([1, 2, 4], small))).toEqual([4])
  expect(targetsOf(withSlow([1, 2, 4], small, false))).toEqual([])
})

test('a disk that is slow under less load than a healthy one gets nothing', () => {
  const ranges = [...busyRanges(12, [1, 2, 3]), ...busyRanges(1, [1, 2, 4])]
  expect(targetsOf(withSlow([], { nodes: hosts(4), ranges }))).toContain(4)
  expect(targetsOf(withSlow([4], { nodes: hosts(4), ranges }))).not.toContain(4)
})

test('a slow node is given only the leaderships that it would accept', () => {
  const ranges = [...busyRanges(6, [1, 2, 5]), ...busyRanges(6, [3, 4, 5])]
  const small = { nodes: hosts(5), ranges, settings: { movesPerNodeMax: 0 } }
  expect(targetsOf(withSlow([1, 2, 3, 4, 5], small))).toContain(5)
  expect(targetsOf(withSlow([5], small))).not.toContain(5)
})
