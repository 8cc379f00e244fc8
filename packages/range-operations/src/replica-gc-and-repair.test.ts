import { setImmediate as turn } from 'node:timers/promises'
import { silentLogger } from '@cordillera/base'
import { expect, it, vi } from 'vitest'
import { ReplicaGcAndRepair, type ReplicaGcAndRepairDeps } from './replica-gc-and-repair.js'

const replicas = [1, 2, 3].map((id) => ({ replicaId: id, nodeId: id, type: 'voter' }))

it.each([
  ['leaves if both peers answer', { answering: [1, 3], damaged: [] }, true],
  ['keeps voting while a peer is silent', { answering: [1], damaged: [] }, false],
  ['leaves before a damaged peer with a higher id', { answering: [1, 3], damaged: [3] }, true],
  ['waits for a damaged peer with a lower id', { answering: [1, 3], damaged: [1] }, false],
])('a replica with damaged data %s', async (_, { answering, damaged }, leaves) => {
  const add = vi.fn()
  const quarantine = { damaged: [{ replicaId: 2, descriptor: { rangeId: 7, replicas } }], add }
  const answers = answering.map((replicaId) => ({ replicaId, isDamaged: damaged.some((id) => id === replicaId) }))
  const deps = {
    replicas: { quarantine, size: 1, registry: { quarantined: new Map() }, replicas: () => [] },
    finder: { fetchDurable: async () => answers },
  }
  new ReplicaGcAndRepair(deps as unknown as ReplicaGcAndRepairDeps).onRound()
  await turn()
  expect(add.mock.calls).toEqual(leaves ? [[7, 2, 'state-damaged']] : [])
})

it('resumes the replacement of a voter that was destroyed to make room for its successor', async () => {
  // On node 2, voter 2 is destroyed, learner 9 is installed, and learner 10 has yet to arrive.
  const learners = [9, 10].map((replicaId) => ({ replicaId, nodeId: 2, type: 'learner' }))
  const descriptor = { rangeId: 7, replicas: [...replicas, ...learners] }
  const successor = { replicaId: 9, descriptor, state: {}, core: { leader: 1 } }
  const replace = vi.fn()
  const deps = {
    nodeId: 2,
    replicas: {
      quarantine: { damaged: [] },
      size: 1,
      registry: { quarantined: new Map() },
      replicas: () => [successor],
    },
    stateStore: {
      replicas: new Map([[9, successor]]),
      replicaRecords: { mayCreate: (id: number) => id !== 2 && id !== 9 },
    },
    replicaChanger: { replace },
    logger: silentLogger,
  }
  new ReplicaGcAndRepair(deps as unknown as ReplicaGcAndRepairDeps).onRound()
  await turn()
  expect(replace.mock.calls).toEqual([[7, 2, 2, expect.any(Number)]])
})

it.each([1_000, 4_000])('checks 32 removed replicas a second on a store with %i', async (size) => {
  const descriptor = { rangeId: 7, replicas, epoch: { version: 1, confVersion: 1 } }
  const removed = Array.from({ length: size }, (_, i) => {
    const state = { replicaId: 10 + i, descriptor }
    return { ...state, state, core: { leader: 0 } }
  })
  const fetchDurable = vi.fn(async () => [])
  const gc = new ReplicaGcAndRepair({
    replicas: {
      quarantine: { damaged: [] },
      size,
      lifecycle: { destroy: async () => {} },
      registry: { quarantined: new Map() },
      replicas: () => removed,
    },
    finder: { fetchDurable, findHolder: async () => undefined, refresh: async () => {} },
    router: { descriptorOf: () => undefined },
    logger: silentLogger,
  } as unknown as ReplicaGcAndRepairDeps)
  for (let second = 0; second < 4; second++) await turn(gc.onRound())
  expect(fetchDurable).toHaveBeenCalledTimes(4 * 32)
})
