import { ManualClock, silentLogger } from '@cordillera/base'
import type { Descriptor } from '@cordillera/ranges'
import type { Replicas } from '@cordillera/replicas'
import { expect, it } from 'vitest'
import { LeaderPlacement } from './leader-placement.js'

const descriptors = Array.from(
  { length: 12 },
  (_, i): Descriptor => ({
    rangeId: i + 1,
    start: String.fromCharCode(i),
    end: String.fromCharCode(i + 1),
    epoch: { version: 1, confVersion: 1 },
    replicas: [0, 1, 2]
      .map((turn) => 1 + ((i + turn) % 3))
      .map((nodeId) => ({ nodeId, replicaId: 3 * i + nodeId, type: 'voter' })),
  }),
)

/** Node 1 leads every range. `targets` collects the targets of its transfers for a minute. */
function leaderOfAll(
  silent: readonly number[] = [],
  unhealthy: readonly number[] = [],
  drainingNodes = new Set<number>(),
): {
  readonly placement: LeaderPlacement
  targets(): Promise<Set<number>>
} {
  const clock = new ManualClock()
  const given = new Set<number>()
  const replicas = descriptors.map((descriptor) => ({
    descriptor,
    core: {
      role: 'leader',
      leader: 0,
      transferee: 0,
      lastIndex: 1,
      progressOf: (id: number) => ({ matchIndex: 1, recentlyActive: !silent.includes(1 + ((id - 1) % 3)) }),
    },
    nodeOf: () => 1,
  }))
  const fake = {
    stores: { isUnhealthy: unhealthy.includes(1), isHealthy: (node: number) => !unhealthy.includes(node) },
    replicas: () => replicas,
    replica: (rangeId: number) => replicas[rangeId - 1],
    leaderships: {
      drainingNodes,
      move: (_replica: unknown, _reason: string, node: number) => {
        given.add(node)
        return 'moving'
      },
    },
  }
  const links = { isUp: () => true, sendRaft: () => true, sendSnapshot: () => true, call: () => true }
  const deps = { nodeId: 1, replicas: fake as unknown as Replicas, links, clock, logger: silentLogger }
  const placement = new LeaderPlacement(deps)
  const targets = async (): Promise<Set<number>> => {
    given.clear()
    for (let second = 0; second < 60; second++) {
      clock.after(1_000, () => placement.onSecond())
      await clock.next()
    }
    return new Set(given)
  }
  return { placement, targets }
}

it('does not transfer to a draining node', async () => {
  const draining = new Set<number>()
  const { placement, targets } = leaderOfAll([], [], draining)
  for (const node of [1, 2, 3]) placement.onLinkUp(node)
  expect(await targets()).toEqual(new Set([2, 3]))
  draining.add(2)
  expect(await targets()).toEqual(new Set([3]))
  draining.clear()
  expect(await targets()).toEqual(new Set([2, 3]))
})

it('does not transfer to a silent replica on a connected node', async () => {
  const { placement, targets } = leaderOfAll([3])
  for (const node of [1, 2, 3]) placement.onLinkUp(node)
  expect(await targets()).toEqual(new Set([2]))
})

it('does not transfer to or from an unhealthy store', async () => {
  const slow = leaderOfAll([], [3])
  for (const node of [1, 2, 3]) slow.placement.onLinkUp(node)
  expect(await slow.targets()).toEqual(new Set([2]))
  const own = leaderOfAll([], [1])
  for (const node of [1, 2, 3]) own.placement.onLinkUp(node)
  expect(await own.targets()).toEqual(new Set())
})
