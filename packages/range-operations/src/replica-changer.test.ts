import { silentLogger } from '@cordillera/base'
import { RpcEndpoint } from '@cordillera/rpc'
import { expect, it, vi } from 'vitest'
import { type OperationDeps, RangeLeaderRpcs } from './range-leader-rpcs.js'
import { ReplicaChanger } from './replica-changer.js'

const voters = [1, 2, 3].map((id) => ({ replicaId: id, nodeId: id, type: 'voter' }))
const learner = { replicaId: 9, nodeId: 2, type: 'learner' }

/** Node 1, which believes that it leads range 7. `step` asks it to replace the learner in place. */
function leading(members: typeof voters) {
  const leader = {
    replicaId: 1,
    descriptor: { rangeId: 7, replicas: members },
    core: { role: 'leader', progressOf: () => undefined },
    isReadyLeader: true,
    isResponsive: vi.fn(() => false),
    wake: vi.fn(),
    proposeChanges: vi.fn(() => ({ kind: 'proposed', index: 1 })),
  }
  const confirm = vi.fn(async () => true)
  const rpc = new RpcEndpoint(1, { isUp: () => false, callRpc: () => expect.unreachable() })
  const deps = {
    rpc,
    replicas: { replica: () => leader, confirm },
    replicaIds: { allocate: async () => 10 },
    logger: silentLogger,
  } as unknown as OperationDeps
  new ReplicaChanger({ ...deps, leaders: new RangeLeaderRpcs(deps) })
  return { leader, confirm, step: () => rpc.onRpc(2, 'replace', { rangeId: 7, replicaId: 9, nodeId: 2 }) }
}

it('only a confirmed leader reports a replacement as done', async () => {
  const { confirm, step } = leading(voters)
  expect(await step()).toBe('done')
  // A deposed leader has the same descriptor if it never heard of the learner.
  confirm.mockResolvedValue(false)
  expect(await step()).toBe('running')
})

it('a replacement is not done if the replica appears during the confirmation', async () => {
  const { leader, confirm, step } = leading(voters)
  confirm.mockImplementation(async () => {
    leader.descriptor.replicas = [...voters, learner]
    return true
  })
  expect(await step()).toBe('running')
  expect(confirm).toHaveBeenCalledOnce()
})

it('a leader wakes to find out whether the replica to be replaced still replies', async () => {
  const { leader, step } = leading([...voters, learner])
  leader.isResponsive.mockReturnValue(true)
  expect(await step()).toBe('impossible')
  expect(leader.wake).toHaveBeenCalledOnce()
})

it('a damaged learner gets a successor on its own node', async () => {
  const { leader, step } = leading([...voters, learner])
  expect(await step()).toBe('running')
  expect(leader.proposeChanges.mock.calls).toEqual([[[{ kind: 'add-learner', replicaId: 10, nodeId: 2 }]]])
})
