import { CordilleraError, SeededRandom, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, test, vi } from 'vitest'
import type { SimulatedNode } from '../environment/simulated-node.js'
import type { VirtualCluster } from '../environment/virtual-cluster.js'
import { AdminCommandInjector } from './admin-command-injector.js'

test('a move that never finishes is abandoned, which frees its range for other commands', async () => {
  const clock = new ManualClock()
  // A move ends like this while the placement driver keeps removing its learner.
  const replace = vi.fn(() => Promise.reject(new CordilleraError('UNAVAILABLE')))
  const nodes = [1, 2].map((nodeId) => ({ identity: { nodeId }, operations: { replicaChanger: { replace } } }))
  const descriptor = { rangeId: 7, replicas: [{ replicaId: 1, nodeId: 1, type: 'voter' }] }
  const machine = { replicas: [{ descriptor }] } as unknown as SimulatedNode
  const commands = new AdminCommandInjector(
    { clock, nodes: () => nodes } as unknown as VirtualCluster,
    {} as SimulatedNode,
  )
  const move = () => commands.begin('move', machine, new SeededRandom(1))
  expect(move()).toBeDefined()
  expect(move()).toBeUndefined()
  await clock.run(sleep(clock, 60_000))
  expect(replace.mock.calls.length).toBeGreaterThan(1)
  expect(move()).toBeDefined()
})
