import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import type { PlacementContext } from './placement-context.js'
import { SafeStopCheck } from './safe-stop-check.js'

/** Node 1 leads every range, and node 3 needs `catchUpMs` for the last entry of each. */
async function lagging(catchUpMs: number): Promise<readonly number[]> {
  const clock = new ManualClock()
  const doneMs = clock.now() + catchUpMs
  const progressOf = (id: number) => ({ matchIndex: id % 10 === 3 && clock.now() < doneMs ? 499 : 500 })
  const leaders = Array.from({ length: 2 }, (_, i) => ({
    descriptor: { replicas: [1, 2, 3].map((nodeId) => ({ nodeId, replicaId: 10 * i + nodeId, type: 'voter' })) },
    core: { role: 'leader', commitIndex: 500, progressOf },
  }))
  const handlers = new Map<unknown, () => unknown>()
  const deps = {
    rpc: {
      self: 1,
      handle: handlers.set.bind(handlers),
      tryCall: (_: number, call: unknown) => handlers.get(call)!(),
    },
    clock,
    links: { isUp: () => true },
    members: { nodeIds: () => [1] },
    replicas: { replicas: () => leaders, registry: { quarantined: new Map() } },
  }
  return (await clock.run(new SafeStopCheck(deps as unknown as PlacementContext).unavailability())).lagging
}

it('a node that needs more than a second for its backlog has not caught up', async () => {
  expect(await lagging(500)).toEqual([])
  expect(await lagging(1_500)).toEqual([3, 13])
})

it('all processes of a machine keep its permit, so that it outlives one of them', async () => {
  const clock = new ManualClock()
  const handlers = new Map<string, () => unknown>()
  const [first, , other] = [1, 2, 3].map((self) => {
    const rpc = {
      self,
      handle: ({ name }: { name: string }, handler: () => unknown) => handlers.set(`${self} ${name}`, handler),
      tryCall: (node: number, { name }: { name: string }) => handlers.get(`${node} ${name}`)!(),
    }
    const members = { nodeIds: () => [1, 2, 3], machineOf: (node: number) => (node === 2 ? 1 : node) }
    const replicas = { replicas: () => [], registry: { quarantined: new Map() } }
    const links = { isUp: () => true, isRelayed: () => false }
    return new SafeStopCheck({ rpc, clock, members, replicas, links } as unknown as PlacementContext)
  })
  await first!.takePermit(async () => undefined)
  expect((await other!.unavailability()).permitted).toEqual([1, 2])
})
