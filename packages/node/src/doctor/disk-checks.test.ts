import { expect, test } from 'vitest'
import { checkDiskSpeed, checkLaggingDisks } from './disk-checks.js'
import type { DoctorInput } from './doctor-input.js'

test('the advice for a stalled process names its machine, because only that can be drained', () => {
  const report = { nodeId: 4, store: { condition: 'stalled' }, healthStats: { disk: { syncMs: 5_000 } } }
  const input = { reports: [report], machineOf: () => 1, timeAgo: () => '' } as unknown as DoctorInput
  expect([...checkDiskSpeed(input)]).toMatchObject([{ nodes: [4], next: expect.stringContaining('node drain 1,') }])
})

test.each([
  ['one disk is far slower', [200, 2, 2], {}, [1]],
  ['two disks are far slower', [200, 200, 2], {}, [1, 2]],
  ['all disks are slow', [200, 100, 100], {}, []],
  ['the slowest disk is quick enough', [20, 0.1, 0.1], {}, []],
  ['the other nodes have not synced yet', [200, 0, 0], {}, []],
  ['the node is alone', [200], {}, []],
  ['the last sync was quick', [200, 2, 2], { disk: { syncMs: 2 } }, []],
  ['the process is busy', [200, 2, 2], { busySeconds: 30 }, []],
])('if %s, with syncs of %j ms and %j, the lagging nodes are %j', (_, medians, healthStats, lagging) => {
  const reports = medians.map((syncMs, at) => ({
    nodeId: at + 1,
    store: { condition: 'healthy' },
    fsyncP50Ms: syncMs,
    healthStats: { busySeconds: 0, disk: { syncMs }, ...healthStats },
  }))
  const input = { reports, machineOf: (nodeId: number) => nodeId } as unknown as DoctorInput
  expect([...checkLaggingDisks(input)].flatMap(({ nodes }) => nodes)).toEqual(lagging)
})
