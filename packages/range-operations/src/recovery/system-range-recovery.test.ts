import { RangeMetadata, SafePoint } from '@cordillera/ranges'
import { RpcEndpoint } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { SystemRangeRecovery, type SystemRangeRecoveryDeps } from './system-range-recovery.js'

it('reports timestamps of writes from before the restart', async () => {
  const metadata = new RangeMetadata()
  metadata.dedupTable.open({ nodeId: 4, incarnation: 1 }, 0, 7_000)
  metadata.dedupTable.open({ nodeId: 5, incarnation: 1 }, 0, 9_000)
  const deps = {
    replicas: { replicas: () => [{ newestTimestamp: 0 }], descriptors: () => [] },
    stateStore: { replicas: new Map([[12, { metadata }]]), safePoint: SafePoint.of(5_000) },
    nodes: () => [4, 5],
    router: { descriptors: () => [] },
    rpc: new RpcEndpoint(4, { isUp: () => false, callRpc: () => expect.unreachable() }),
    newestTimestamp: () => 0,
    applier: { known: [] },
  }
  new SystemRangeRecovery(deps as unknown as SystemRangeRecoveryDeps)
  expect(await deps.rpc.onRpc(5, 'seen', null)).toMatchObject({ timestamp: 9_000, replicaId: 12, nodeId: 5 })
})
