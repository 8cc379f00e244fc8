import { conflict, type NodeId, unavailable } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { RpcEndpoint } from '@cordillera/rpc'
import { expect, it, vi } from 'vitest'
import { AdminCommandHandler, type AdminCommandHandlerDeps } from './admin-command-handler.js'
import { commands } from './driver/commands.js'
import { BY_COMMAND } from './operators/operator-controller.js'
import { decideDecommission } from './rules/decommission.js'
import { ClusterModel } from './rules/testing/cluster-model.js'
import { smallCluster } from './rules/testing/small-cluster.js'

it.each(['balance-replicas', BY_COMMAND])('a split may be retried if an operator for "%s" stays', async (reason) => {
  const clock = new ManualClock()
  const rpc = new RpcEndpoint(1, { isUp: () => false, callRpc: () => expect.unreachable() })
  const other = { operatorId: 1, reason, task: { kind: 'change-replicas', rangeId: 2, add: 4 } }
  const start = () => Promise.reject(conflict('busy'))
  const operators = { of: () => other, taskOf: () => other.task, start, await: async () => other }
  const driver = { active: { operators }, builder: { plan: async (request: object) => request, describeIfHolds() {} } }
  new AdminCommandHandler({ rpc, clock, driver } as unknown as AdminCommandHandlerDeps)
  const split = clock.run(rpc.call(1, commands.start, { kind: 'split', rangeId: 2 }))
  await expect(split).rejects.toMatchObject({ code: 'UNAVAILABLE', message: 'busy' })
})

it('a merge joins the same merge if that began first, even if it ends meanwhile', async () => {
  const clock = new ManualClock()
  const rpc = new RpcEndpoint(1, { isUp: () => false, callRpc: () => expect.unreachable() })
  const first = { operatorId: 1, state: 'done', task: { kind: 'merge', rangeId: 2, rightId: 3 } }
  const start = vi.fn().mockRejectedValueOnce(conflict('busy')).mockResolvedValue({ operatorId: 2 })
  const operators = { of: () => undefined, taskOf: () => first.task, list: () => [first], start }
  const driver = { active: { operators }, builder: { plan: async (request: object) => request, describeIfHolds() {} } }
  new AdminCommandHandler({ rpc, clock, driver } as unknown as AdminCommandHandlerDeps)
  expect(await clock.run(rpc.call(1, commands.start, { kind: 'merge', rangeId: 2 }))).toBe(first)
})

it('a move waits until a large range with one replica has split, unless placement is off', async () => {
  const move = (placementEnabled: boolean) => {
    const clock = new ManualClock()
    const rpc = new RpcEndpoint(1, { isUp: () => false, callRpc: () => expect.unreachable() })
    const state = smallCluster({
      nodes: ['', ''],
      ranges: [{ on: [1], bytes: 2 ** 32 }],
      settings: { placementEnabled },
    })
    const active = {
      operators: { of: () => undefined, start: async () => ({ operatorId: 1 }) },
      tryClusterState: () => state,
    }
    const driver = { active, builder: { plan: async (request: object) => request, describeIfHolds() {} } }
    new AdminCommandHandler({ rpc, clock, driver } as unknown as AdminCommandHandlerDeps)
    return clock.run(rpc.call(1, commands.start, { kind: 'change-replicas', rangeId: 2, add: 2, remove: 1 }))
  }
  await expect(move(true)).rejects.toMatchObject({
    code: 'UNAVAILABLE',
    message: expect.stringContaining('splits first'),
  })
  expect(await move(false)).toEqual({ operatorId: 1 })
})

function decommissionIn(cluster: ClusterModel) {
  const clock = new ManualClock()
  const rpc = new RpcEndpoint(1, { isUp: () => false, callRpc: () => expect.unreachable() })
  const active = {
    operators: { of: () => undefined, start: () => Promise.reject(unavailable('accepted')) },
    clusterState: () => cluster.state(),
    newcomer: () => undefined,
    membershipOf: (nodeId: NodeId) => cluster.node(nodeId).membership,
    decommissionOf: (nodeId: NodeId) => decideDecommission(cluster.state(), nodeId),
  }
  const members = { machineOf: (nodeId: NodeId) => nodeId }
  const driver = { active, builder: { assertNode() {}, describeIfHolds() {} } }
  new AdminCommandHandler({ rpc, clock, members, driver } as unknown as AdminCommandHandlerDeps)
  return (nodeId: NodeId, force = false) =>
    clock.run(rpc.call(1, commands.start, { kind: 'decommission', nodeId, force }))
}

it('a decommission is refused for good only once the node that it needs counts as dead', async () => {
  const cluster = new ClusterModel(['', '', '', ''])
  const decommission = decommissionIn(cluster)
  const message = expect.stringContaining('bring back node 2')
  cluster.setUp([2], false)
  await expect(decommission(4)).rejects.toMatchObject({ code: 'UNAVAILABLE', message })
  for (let ms = 0; ms <= cluster.settings.deadAfterMs; ms += 1_000) cluster.step()
  await expect(decommission(4)).rejects.toMatchObject({ code: 'CONFLICT', message })
})

it('of two decommissions that would empty a zone together, the second needs force', async () => {
  const cluster = new ClusterModel([...'aabbcc'].map((zone) => `zone=${zone}`))
  const decommission = decommissionIn(cluster)
  await expect(decommission(5)).rejects.toThrow('accepted')
  cluster.node(5).membership = 'decommissioning'
  await expect(decommission(6)).rejects.toThrow('too-few-zones')
  await expect(decommission(6, true)).rejects.toThrow('accepted')
})
