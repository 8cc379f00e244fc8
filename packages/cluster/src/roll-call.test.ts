import { expect, it } from 'vitest'
import { RollCall, type RollCallDeps } from './roll-call.js'

/** Node 1 leads every range, and node 3 lacks 100 entries of each. */
async function lagging(ranges: number): Promise<readonly number[]> {
  const leaders = Array.from({ length: ranges }, (_, i) => ({
    descriptor: { replicas: [1, 2, 3].map((nodeId) => ({ nodeId, replicaId: 10 * i + nodeId, type: 'voter' })) },
    core: { role: 'leader', commitIndex: 500, progressOf: (id: number) => ({ matchIndex: id % 10 === 3 ? 400 : 500 }) },
  }))
  const handlers = new Map<unknown, () => unknown>()
  const deps = {
    calls: {
      self: 1,
      handle: handlers.set.bind(handlers),
      tryAsk: (_: number, call: unknown) => handlers.get(call)!(),
    },
    members: { nodeIds: () => [1] },
    replicas: { replicas: () => leaders, registry: { quarantined: new Map() } },
  }
  return (await new RollCall(deps as unknown as RollCallDeps).absences()).lagging
}

it('a node that is slightly behind in many ranges has not caught up', async () => {
  expect(await lagging(2)).toEqual([])
  expect(await lagging(20)).toEqual(Array.from({ length: 20 }, (_, i) => 10 * i + 3))
})
