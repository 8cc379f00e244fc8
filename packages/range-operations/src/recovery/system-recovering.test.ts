import { DedupTable } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import { SystemRecovering, type SystemRecoveringParts } from './system-recovering.js'

it('counts what was written before the node was started as seen', async () => {
  const dedupTable = new DedupTable()
  dedupTable.open({ nodeId: 4, incarnation: 1 }, 0, 7_000)
  dedupTable.open({ nodeId: 5, incarnation: 1 }, 0, 9_000)
  const parts = {
    replicas: { replicas: () => [{ newestTimestamp: 0 }], descriptors: () => [] },
    state: { replicas: new Map([[12, { dedupTable }]]), safePoint: 5_000 },
    nodes: () => [4, 5],
    believed: () => [],
    newestTimestamp: () => 0,
    watch: { known: [] },
  }
  const recovering = new SystemRecovering(parts as unknown as SystemRecoveringParts)
  expect(await recovering.onAsked('seen')).toMatchObject({ timestamp: 9_000, replicaId: 12, nodeId: 5 })
})
