import type { Descriptor } from '@cordillera/ranges'
import { expect, it, vi } from 'vitest'
import { nextAlignment, performRangeTask } from './range-tasks.js'

const TYPES = { v: 'voter', l: 'learner', i: 'incoming', o: 'outgoing' } as const

/** `v1 l4` has a voter on node 1 and a learner on node 4. In range 2, their ids are 21 and 24. */
function rangeOf(rangeId: number, specs: string): Descriptor {
  const replicas = specs.split(' ').map(([type, node]) => {
    return { replicaId: 10 * rangeId + Number(node), nodeId: Number(node), type: TYPES[type as keyof typeof TYPES] }
  })
  return { rangeId, start: '', end: null, epoch: { version: 1, confVersion: 1 }, replicas }
}

it.each([
  ['starts a move', 'v1 v2 v3', 'v1 v4 v5', [3, 2, 34]],
  ['goes on with a move whose copy is slow', 'v1 v2 v3', 'v1 v4 v5 l2', [3, 2, 34]],
  ['promotes a learner before it removes the last stray voter', 'v1 v2 v3', 'v1 v2 v5 l3', [3, 3, 35]],
  ['removes a leftover learner of the right range', 'v1 v2 v3', 'v1 v2 l4 v5', [3, undefined, 34]],
  ['removes a leftover learner of the left range', 'v1 v2 v3 l4', 'v1 v2 v3', [2, undefined, 24]],
  ['waits for a joint configuration', 'v1 v2 o3 i4', 'v1 v2 v3', [3, undefined, undefined]],
])('aligning two ranges for a merge %s', (_, left, right, expected) => {
  const { rangeId, add, remove } = nextAlignment({ machineOf: (node) => node }, rangeOf(2, left), rangeOf(3, right))
  expect([rangeId, add, remove]).toEqual(expected)
})

it.each([
  ['hands the leadership to a healthy node', true, false, 1],
  ['hands the leadership to an unhealthy node that accepts it', false, false, 1],
  ['ends without the leadership if the node would decline it', false, true, 0],
])('a move %s', async (_, isHealthy, wouldDecline, transfers) => {
  const replicaChanger = { replace: vi.fn(), transfer: vi.fn() }
  const deps = {
    operations: { replicaChanger, finder: { require: async () => rangeOf(2, 'v1 v2 v4') } },
    members: { registered: () => [] },
    storeMonitor: { isHealthy: () => isHealthy, wouldDecline: () => wouldDecline },
  }
  const task = { kind: 'change-replicas', rangeId: 2, add: 4, remove: 23, leads: true } as const
  await performRangeTask(deps as never, undefined as never, task, 1_000)
  expect(replicaChanger.replace).toHaveBeenCalledOnce()
  expect(replicaChanger.transfer).toHaveBeenCalledTimes(transfers)
})
