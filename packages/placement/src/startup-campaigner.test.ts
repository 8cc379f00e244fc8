import { ManualClock } from '@cordillera/base/testing'
import type { MultiRaftHost, ReplicaLinks } from '@cordillera/replicas'
import { expect, it } from 'vitest'
import { StartupCampaigner } from './startup-campaigner.js'

/** Node 1 has three leaderless ranges. Range `n` prefers node `n`, and then the next node. */
function firstNode(up: readonly number[], unhealthy: readonly number[] = []) {
  const clock = new ManualClock()
  const campaigns = new Set<number>()
  const all = [1, 2, 3].map((rangeId) => {
    const replicas = [0, 1, 2].map((turn) => ({ nodeId: 1 + ((rangeId - 1 + turn) % 3), type: 'voter' }))
    return { descriptor: { rangeId, replicas }, core: { role: 'follower', leader: 0 } }
  })
  const replicas = {
    replicas: () => all,
    storeMonitor: { isHealthy: (node: number) => !unhealthy.includes(node) },
    campaignLimiter: { add: ({ descriptor }: (typeof all)[number]) => campaigns.add(descriptor.rangeId) },
  } as unknown as MultiRaftHost
  const links = { isUp: (node: number) => up.includes(node) } as ReplicaLinks
  const campaigner = new StartupCampaigner({ nodeId: 1, replicas, links, clock })
  campaigner.onNodeUp()
  const passSecond = async (): Promise<void> => {
    clock.after(1_000, () => campaigner.onSecond())
    await clock.next()
  }
  return { campaigns, passSecond }
}

it('does not campaign without a quorum', async () => {
  const { campaigns, passSecond } = firstNode([])
  await passSecond()
  expect([...campaigns]).toEqual([])
})

it('campaigns at once where it is preferred, and a second later for an absent node', async () => {
  const { campaigns, passSecond } = firstNode([2])
  expect([...campaigns]).toEqual([1])
  await passSecond()
  expect([...campaigns]).toEqual([1, 3])
})

it('passes over unhealthy stores, unless all are unhealthy', () => {
  expect([...firstNode([2, 3], [3]).campaigns]).toEqual([1, 3])
  expect([...firstNode([2, 3], [1]).campaigns]).toEqual([])
  expect([...firstNode([2, 3], [1, 2, 3]).campaigns]).toEqual([1])
})
