import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { DrainDecommissionRunner, type DrainDecommissionRunnerDeps } from './drain-decommission-runner.js'

it.each([
  ['the ranges that are left', { isComplete: true, copied: 4 }, { rangesLeft: 2, isCopying: false }],
  ['a slow copy that it waits for', { isComplete: true, copied: 3 }, { rangesLeft: 2, isCopying: true }],
  ['no count from an incomplete index', { isComplete: false, copied: 0 }, { rangesLeft: undefined }],
])('an unfinished drain reports %s', async (_, { isComplete, copied }, details) => {
  const ranges = [1, 1, 2].map((leader, i) => ({ leader, descriptor: { rangeId: i + 2 } }))
  const tasks = new DrainDecommissionRunner({
    clock: new ManualClock(),
    memberships: { set: async () => {}, hasRestarted: () => false },
    members: { registered: () => [], nodeIds: () => [] },
    index: { reported: () => ranges, isComplete: () => isComplete },
    isCopying: (rangeId: number) => rangeId === copied,
    tryClusterState: () => undefined,
    isCurrent: () => true,
  } as unknown as DrainDecommissionRunnerDeps)
  await expect(tasks.perform({ kind: 'drain', nodeId: 1 }, 0)).rejects.toMatchObject({ details })
})
