import { expect, it } from 'vitest'
import { AwakeGroupTicker, HELD_TICKS_MAX } from './awake-group-ticker.js'
import { CAMPAIGNS_MAX } from './campaign-limiter.js'
import type { StoreContext } from './context.js'
import type { Replica } from './replica.js'
import { keyIn, readOf, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

/** Counts the ticks that reach a leader and a follower. */
function startStore(): {
  readonly store: { behind: boolean }
  readonly ticks: { leader: number; follower: number }
  tick(times: number): void
} {
  const store = { behind: false }
  const ticks = { leader: 0, follower: 0 }
  const awake = new AwakeGroupTicker({ phase: 'running' } as StoreContext)
  for (const role of ['leader', 'follower'] as const) {
    const core = { role, quiescent: false, hasReady: () => false, tick: () => ticks[role]++ }
    awake.replicas.add({
      core,
      lag: { ageCommits() {} },
      isIdle: false,
      requestsSinceTick: 0,
    } as unknown as Replica)
  }
  const tick = (times: number): void => {
    for (let i = 0; i < times; i++) awake.tick(store.behind)
  }
  return { store, ticks, tick }
}

it('an overloaded store holds its election timers but ticks its leaders', () => {
  const { store, ticks, tick } = startStore()
  tick(3)
  store.behind = true
  tick(HELD_TICKS_MAX)
  expect(ticks).toEqual({ leader: 3 + HELD_TICKS_MAX, follower: 3 })
  store.behind = false
  tick(2)
  expect(ticks.follower).toBe(5)
})

it('a permanently overloaded store holds its timers only once', () => {
  const { store, ticks, tick } = startStore()
  store.behind = true
  tick(5 * HELD_TICKS_MAX)
  expect(ticks.follower).toBe(4 * HELD_TICKS_MAX)
})

it('a mostly overloaded store still runs its timers most of the time', () => {
  const { store, ticks, tick } = startStore()
  for (let round = 0; round < 100; round++) {
    store.behind = false
    tick(1)
    store.behind = true
    tick(9)
  }
  expect(ticks.follower).toBeGreaterThan(850)
})

/** Three stores with quiescent ranges, all led by the first. The helpers skip the system range. */
async function startQuiescent(count = 4) {
  const stores = await TestStoreCluster.open(3, count)
  await stores.untilLedBy(1)
  await stores.pass(2_000)
  const ranges = stores.descriptors.slice(1)
  const sent: string[] = []
  stores.loses = ({ kind, to }) => {
    if (to > 3) sent.push(kind)
    return false
  }
  const on = (node: number) => ranges.map(({ rangeId }) => stores.stores.get(node)!.replicas.replica(rangeId)!)
  const awake = (node: number) => on(node).filter(({ core }) => !core.quiescent).length
  const put = (range = ranges[0]!) => stores.execute(writeOf(range, keyIn(range, 'k'), 'v'))
  return { stores, ranges, sent, on, awake, put }
}

it('a put into an idle range costs three messages per follower', async () => {
  const { stores, sent, put } = await startQuiescent()
  await put()
  await stores.pass(3_000)
  expect(sent).toEqual(['append-request', 'append-reply', 'heartbeat'].flatMap((kind) => [kind, kind]))
})

it('a range with a write in every tick stays awake', async () => {
  const { stores, awake, put } = await startQuiescent()
  for (let i = 0; i < 12; i++) {
    await put()
    await stores.pass(80)
    expect(awake(2)).toBe(1)
  }
})

it('the restart of a follower costs one message per unchanged range', async () => {
  const { stores, sent, on, awake } = await startQuiescent()
  await stores.restart(3)
  await stores.pass(5_000)
  expect(sent).toEqual(Array(4).fill('heartbeat'))
  expect(on(3).map(({ leaderNode }) => leaderNode)).toEqual([1, 1, 1, 1])
  expect(awake(3)).toBe(0)
})

it('a range quiesces without an absent follower, and reports it as behind until it returns', async () => {
  const { stores, on, awake, put } = await startQuiescent()
  const caughtUp = () => on(1).map((leader) => leader.lag.isCaughtUp(leader.replicaOn(3)))
  stores.isolate(3)
  await put()
  await stores.pass(300)
  expect([1, 2].map(awake)).toEqual([0, 0])
  expect(caughtUp()).toEqual([false, true, true, true])
  await stores.restart(3)
  await stores.pass(300)
  expect([1, 2, 3].map(awake)).toEqual([0, 0, 0])
  expect(caughtUp()).not.toContain(false)
})

it('a returning node catches up a few hundred ranges at a time', async () => {
  const { stores, ranges, on, awake, put } = await startQuiescent(CAMPAIGNS_MAX + 40)
  const behind = () => on(1).filter((leader) => !leader.lag.isCaughtUp(leader.replicaOn(3))).length
  stores.isolate(3)
  for (const range of ranges) await put(range)
  await stores.pass(300)
  await stores.restart(3)
  const { disk } = stores.stores.get(3)!
  disk.stallSyncs()
  for (const replica of on(3)) replica.campaign()
  await stores.until(() => awake(1) > CAMPAIGNS_MAX, 'the second group of ranges')
  await stores.pass(50)
  expect(awake(1)).toBe(CAMPAIGNS_MAX + 32)
  disk.releaseSyncs()
  await stores.pass(300)
  expect(behind()).toBe(0)
})

it('quiescent leaders step down when they lose their quorum', async () => {
  const { stores, on } = await startQuiescent()
  stores.isolate(3)
  await stores.pass(1_000)
  stores.isolate(2)
  await stores.pass(1_100)
  expect(on(1).map(({ core }) => core.role)).not.toContain('leader')
})

it('a quiescent leader checks its quorum after losing its links one at a time', async () => {
  const { stores, awake } = await startQuiescent()
  stores.isolate(3)
  stores.rejoin(3)
  expect(awake(1)).toBe(0)
  stores.isolate(2)
  expect(awake(1)).toBe(4)
})

it('a leader stays awake if a full link refuses its last heartbeat', async () => {
  const { stores, sent, awake, put } = await startQuiescent()
  await put()
  stores.refusesRaft = () => true
  await stores.pass(400)
  stores.refusesRaft = () => false
  await stores.pass(3_000)
  expect(sent).not.toContain('vote-request')
  expect([1, 2, 3].map(awake)).toEqual([0, 0, 0])
})

it('a quiescent range that is in demand replaces a silent leader first', async () => {
  const { stores, ranges, on } = await startQuiescent()
  stores.isolate(1)
  for (const node of [2, 3]) stores.stores.get(node)!.replicas.execute(readOf(ranges[0]!, ranges[0]!.start), () => {})
  await stores.pass(400)
  expect(on(3).map(({ leaderNode }) => leaderNode)).toEqual([2, 1, 1, 1])
})

it('a new leader stays in the awake list for a second, although it has quiesced', async () => {
  const { stores, on, awake } = await startQuiescent()
  stores.stores.get(1)!.replicas.leaderships.move(on(1)[0]!, 'operator', 2)
  const isListed = () => [...stores.stores.get(2)!.replicas.awake()].includes(on(2)[0]!)
  await stores.pass(1_100)
  expect([awake(2), isListed()]).toEqual([0, true])
  await stores.pass(1_000)
  expect(isListed()).toBe(false)
})

it('followers replace a quarantined leader even if its successor declines', async () => {
  const { stores, on } = await startQuiescent()
  const { descriptor, replicaId } = on(1)[0]!
  stores.loses = ({ kind }) => kind === 'timeout-now'
  await stores.clock.run(stores.stores.get(1)!.replicas.quarantine.add(descriptor.rangeId, replicaId, 'diverged'))
  await stores.pass(3_000)
  expect(stores.leaderOf(descriptor.rangeId)).toBeDefined()
})

it('a range with many reads is in the awake list, so that placement sees its load', async () => {
  const { stores, ranges, on, awake } = await startQuiescent()
  const { replicas } = stores.stores.get(1)!
  const listed = () => on(1).map((replica) => [...replicas.awake()].includes(replica))
  for (const range of [ranges[1]!, ...Array.from({ length: 100 }, () => ranges[0]!)])
    replicas.execute(readOf(range, range.start), () => {})
  await stores.pass(1_100)
  expect([awake(1), listed()]).toEqual([0, [true, false, false, false]])
  await stores.pass(1_000)
  expect(listed()).not.toContain(true)
})

it('a request to one follower is enough to replace a silent leader early', async () => {
  const { stores, ranges, on } = await startQuiescent()
  stores.isolate(1)
  stores.stores.get(2)!.replicas.execute(readOf(ranges[0]!, ranges[0]!.start), () => {})
  await stores.pass(400)
  expect(on(3).map(({ leaderNode }) => leaderNode)).toEqual([2, 1, 1, 1])
})
