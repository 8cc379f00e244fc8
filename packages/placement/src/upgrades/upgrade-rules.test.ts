import { LocalProtocolVersion } from '@cordillera/base'
import { RpcEndpoint } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { NodeReleaseLookup } from './node-release-lookup.js'
import { describeUpgrade } from './upgrade-info.js'
import { decideAutomatic, decideDivergence, NO_UPGRADE, type NodeRelease } from './upgrade-rules.js'

function nodes(...protocols: number[]): NodeRelease[] {
  return protocols.map((newest, i) => ({ nodeId: i + 1, release: `0.${newest}.0`, newest, isRunning: true }))
}

it('waits anew when all nodes reach yet another protocol', () => {
  const planned = decideAutomatic(NO_UPGRADE, nodes(2, 3), 0, 100)
  expect(decideAutomatic(planned, nodes(2, 3), 99, 100)).toBe(planned)
  expect(decideAutomatic(planned, nodes(2, 3), 100, 100).protocol).toBe(2)
  expect(decideAutomatic(planned, nodes(3, 3), 100, 100)).toMatchObject({
    protocol: 1,
    plan: { next: 3, finalizesAtMs: 200 },
  })
})

it('remembers a divergence when all nodes go back', () => {
  expect(decideDivergence(NO_UPGRADE, nodes(1, 1), 7)).toBe(NO_UPGRADE)
  const held = decideDivergence(decideAutomatic(NO_UPGRADE, nodes(2, 2), 0, 100), nodes(2, 2), 7)
  expect(decideAutomatic(held, nodes(1, 1), 200, 100)).toMatchObject({ plan: null, divergedRange: 7 })
})

it('guides an upgrade that keeps the protocol', () => {
  const names = ['0.9.0', '0.10.0', '0.10.0-rc.1']
  const mixed = nodes(1, 1, 1).map((node, i) => ({ ...node, release: names[i]! }))
  expect(describeUpgrade(NO_UPGRADE, mixed)).toMatchObject({
    next: null,
    waitingFor: ['Restart node 1 with 0.10.0.', 'Restart node 3 with 0.10.0.'],
  })
})

it('counts only nodes that run or hold a replica, and trusts a link over the registry', () => {
  const [old, next] = [
    { name: 'old', newest: 1 },
    { name: 'next', newest: 2 },
  ]
  const registered = [1, 2, 3, 4].map((nodeId) => ({
    nodeId,
    release: next,
    peerAddress: '',
    httpAddress: '',
    locality: '',
  }))
  const replicas = [{ replicaId: 1, nodeId: 3, type: 'voter' as const }]
  const releases = new NodeReleaseLookup({
    rpc: new RpcEndpoint(1, { isUp: () => false, callRpc: () => expect.unreachable() }),
    links: { releases: () => new Map([[2, old]]) },
    router: {
      descriptors: () => [{ rangeId: 1, start: '', end: null, epoch: { version: 1, confVersion: 1 }, replicas }],
    },
    members: { registered: () => registered, machineOf: (nodeId: number) => nodeId, nodeIds: () => [1, 2, 3, 4] },
    protocol: new LocalProtocolVersion(next),
  })
  expect(releases.nodes()).toMatchObject([
    { nodeId: 1 },
    { nodeId: 2, release: 'old' },
    { nodeId: 3, isRunning: false },
  ])
})
