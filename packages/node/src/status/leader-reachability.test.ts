import { sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it, vi } from 'vitest'
import { LeaderReachability, type LeaderReachabilityDeps } from './leader-reachability.js'

/** Node 1 of three, whose replica has just lost its leader. Node 2 leads, if any node does. */
async function leaderlessFollower() {
  const clock = new ManualClock()
  const world: { local: number; reply: number[] | undefined } = { local: 2, reply: [2] }
  const replicas = [1, 2, 3].map((nodeId) => ({ nodeId }))
  const range = { rangeId: 2, start: '', end: null as string | null, replicas }
  const isUp = (node: number): boolean => node > 1
  const findHolder = vi.fn()
  const reachability = new LeaderReachability({
    nodeId: 1,
    clock,
    replicas: { replica: () => ({ core: { role: 'follower' }, nodeOf: () => world.local }), storeMonitor: {} },
    router: { descriptors: () => [range], descriptorOf: () => range, leaderOf: () => 2 },
    rpc: { handle: () => {}, canReach: isUp, tryCall: async () => world.reply },
    links: { isUp },
    finder: { refresh: async () => {}, findHolder },
  } as unknown as LeaderReachabilityDeps)
  const isServingAfter = async (seconds: number): Promise<boolean> => {
    for (let second = 0; second < seconds; second++) {
      reachability.onSecond()
      await clock.run(sleep(clock, 1_000))
    }
    return reachability.isServing()
  }
  expect(await isServingAfter(1)).toBe(true)
  world.local = 0
  return { reachability, world, range, findHolder, isServingAfter }
}

it.each([[[0]], [undefined]])('stays ready after a move, until the peers reply %j', async (reply) => {
  const { world, isServingAfter } = await leaderlessFollower()
  expect(await isServingAfter(10)).toBe(true)
  world.reply = reply
  expect(await isServingAfter(5)).toBe(false)
})

it('counts a range as unreachable only once a handover would have ended', async () => {
  const { reachability, world, isServingAfter } = await leaderlessFollower()
  world.reply = undefined
  expect(reachability.countUnreachable()).toBe(0)
  await isServingAfter(5)
  expect(reachability.countUnreachable()).toBe(1)
})

it('counts a gap in the routing cache as an unreachable range, and looks for its holder', async () => {
  const { reachability, range, findHolder, isServingAfter } = await leaderlessFollower()
  range.end = 'm'
  expect([await isServingAfter(5), reachability.countUnreachable()]).toEqual([false, 1])
  expect(findHolder).toHaveBeenCalledWith('m')
})

it('trusts only its own replica once a peer is lost', async () => {
  const { reachability, isServingAfter } = await leaderlessFollower()
  await isServingAfter(2)
  reachability.onLinkDown(2, false)
  expect([reachability.isServing(), await isServingAfter(2)]).toEqual([false, false])
})
