import type { Version } from '@cordillera/base'
import type { Descriptor } from '@cordillera/ranges'
import type { RangeReply, TimestampPiggyback, WriteRequest } from '@cordillera/rpc'
import { describe, expect, it } from 'vitest'
import type { Replica } from './replica.js'
import { getsOf, keyIn, readOf, type TestStore, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

interface Scene {
  readonly stores: TestStoreCluster
  readonly range: Descriptor
  readonly key: string
  /** Runs the oracle. */
  readonly system: TestStore
  /** Leads `range`. */
  readonly leader: TestStore
  readonly third: TestStore
}

async function open(where: 'together' | 'apart'): Promise<Scene> {
  const stores = await TestStoreCluster.open(3, 1)
  await stores.untilLed()
  const range = stores.descriptors[1]!
  const key = keyIn(range, 'k')
  const system = stores.leaderOf(1)!
  for (const { issuer } of stores.stores.values()) issuer.issueForWrites = () => stores.oracle.take()
  const others = [...stores.stores.values()].filter((store) => store !== system)
  const leader = where === 'together' ? system : others[0]!
  await moveTo(stores, range, leader)
  await stores.execute(writeOf(range, key, 'first'))
  return { stores, range, key, system, leader, third: others[1]! }
}

async function moveTo(stores: TestStoreCluster, { rangeId }: Descriptor, to: TestStore): Promise<void> {
  const leader = stores.leaderOf(rangeId)!
  if (leader !== to) leader.replicas.leaderships.move(leader.replicas.replica(rangeId)!, 'operator', to.nodeId)
  await stores.until(() => to.replicas.replica(rangeId)!.isReadyLeader, 'leadership has moved')
}

/** Builds the request as `from` would send it now. */
function leaving(from: TestStore, to: TestStore, range: Descriptor, key: string, value: string): WriteRequest {
  const request = writeOf(range, key, value) as WriteRequest
  const piggyback = from.replicas.piggybacked.onLeaving(to.nodeId, 1)
  return piggyback === undefined ? request : { ...request, piggyback }
}

/** Returns the write's version, and the number of entries proposed on arrival. */
async function arrive({ stores, range }: Scene, at: TestStore, request: WriteRequest): Promise<[Version, number]> {
  const { core } = at.replicas.replica(range.rangeId)!
  const { lastIndex } = core
  const replies: RangeReply[] = []
  at.replicas.execute(request, (reply) => replies.push(reply))
  const proposed = core.lastIndex - lastIndex
  await stores.until(() => replies.length > 0, 'an answer')
  const [reply] = replies
  return [reply?.kind === 'written' ? reply.outcomes[0]! : 0, proposed]
}

async function textAt({ stores, range, key }: Scene, at: Version): Promise<string | undefined> {
  const reply = await stores.execute(readOf(range, key, at))
  const value = reply.kind === 'values' ? reply.values[0] : undefined
  return value && new TextDecoder().decode(value.value)
}

describe('a forwarded write', () => {
  it('gets its timestamp on arrival if the leader’s node runs the oracle', async () => {
    const scene = await open('together')
    const { stores, leader, third, range, key } = scene
    const request = leaving(third, leader, range, key, 'second')
    const between = stores.oracle.take()
    expect(await arrive(scene, leader, request)).toEqual([between + 1, 1])
  })

  it('carries its timestamp if the gateway runs the oracle', async () => {
    const scene = await open('apart')
    const { stores, leader, system, range, key } = scene
    const request = leaving(system, leader, range, key, 'second')
    const between = stores.oracle.take()
    expect(await arrive(scene, leader, request)).toEqual([between - 1, 1])
  })

  it('waits for a timestamp if the oracle is elsewhere or is not confirmed', async () => {
    const apart = await open('apart')
    expect(apart.third.replicas.piggybacked.onLeaving(apart.leader.nodeId, 1)).toMatchObject({ first: 0 })
    const request = writeOf(apart.range, apart.key, 'second') as WriteRequest
    const senderReplica = apart.third.replicas.piggybacked.onLeaving(apart.leader.nodeId, 1)!
    const given = apart.system.replicas.piggybacked.onLeaving(apart.leader.nodeId, 1)!
    const late: TimestampPiggyback[] = [
      senderReplica,
      { ...given, term: given.term - 1 },
      { ...given, replicaId: senderReplica.replicaId },
    ]
    for (const piggyback of late) expect((await arrive(apart, apart.leader, { ...request, piggyback }))[1]).toBe(0)

    const together = await open('together')
    const vouches = together.third.replicas.piggybacked.onLeaving(together.leader.nodeId, 1)!
    for (const piggyback of [
      { ...vouches, term: vouches.term - 1 },
      { ...vouches, replicaId: 99 },
    ]) {
      expect((await arrive(together, together.leader, { ...request, piggyback }))[1]).toBe(0)
    }
  })
})

describe('two reads at one timestamp agree', () => {
  it('if a forwarded write carries an older timestamp', async () => {
    const scene = await open('apart')
    const { stores, leader, system, range, key } = scene
    const request = leaving(system, leader, range, key, 'late')
    const at = stores.oracle.take()
    const first = await textAt(scene, at)
    const [version] = await arrive(scene, leader, request)
    expect(version).toBeGreaterThan(at)
    expect([first, await textAt(scene, at)]).toEqual(['first', 'first'])
  })

  it('if the oracle on the leader’s node is deposed while a write is in flight', async () => {
    const { scene, late } = await openDeposed()
    const { stores, leader, range } = scene
    const at = stores.oracle.take()
    const first = await textAt(scene, at)
    await moveTo(stores, range, leader)
    expect(leader.replicas.replica(1)!.core.role).toBe('leader')
    expect((await arrive(scene, leader, late))[0]).toBeGreaterThan(at)
    expect([first, await textAt(scene, at)]).toEqual(['first', 'first'])
  })

  it('if an earlier leader served the first read', async () => {
    const scene = await open('apart')
    const { stores, third, system, range, key } = scene
    const request = leaving(system, third, range, key, 'late')
    const at = stores.oracle.take()
    const first = await textAt(scene, at)
    await moveTo(stores, range, third)
    const [version, proposed] = await arrive(scene, third, request)
    expect([version > at, proposed]).toEqual([true, 0])
    expect([first, await textAt(scene, at)]).toEqual(['first', 'first'])
  })
})

/**
 * A write that confirms the oracle on `leader` is in flight from `third`. Meanwhile a new oracle
 * with higher timestamps is elected, unknown to `leader`. For now, `system` leads the range.
 */
async function openDeposed(): Promise<{ scene: Scene; late: WriteRequest }> {
  const scene = await open('apart')
  const { stores, range, key, system: former, leader: other, third } = scene
  const late = leaving(third, former, range, key, 'late')
  const below = Array.from({ length: 10 }, () => stores.oracle.take())
  former.issuer.issueForWrites = () => below.shift()!
  const { replicaId } = former.replicas.replica(1)!
  stores.loses = ({ from, to }) => from === replicaId || to === replicaId
  for (const { replicas } of [other, third]) {
    const replica = replicas.replica(1)!
    replica.core.onLeaderUnreachable()
    replica.markDirty()
  }
  await stores.until(() => [other, third].some(({ replicas }) => replicas.replica(1)!.isReadyLeader), 'a new oracle')
  return { scene: { ...scene, system: other, leader: former }, late }
}

describe('a write that carries a timestamp', () => {
  it('is never proposed below an unapplied entry of an earlier leader', async () => {
    const { scene, late } = await openDeposed()
    const { stores, range, key, leader, system: earlier, third } = scene
    const [own, its] = [leader, earlier].map(({ replicas }) => replicas.replica(range.rangeId)!) as [Replica, Replica]
    const { loses } = stores
    const { lastIndex } = own.core
    stores.loses = (message) => {
      const { from, to } = message
      return loses(message) || to === its.replicaId || (from === its.replicaId && to !== own.replicaId)
    }
    earlier.replicas.execute(writeOf(range, key, 'second'), () => {})
    await stores.until(() => own.core.lastIndex > lastIndex, 'it is in the log of the next leader')
    stores.cutOff.add(earlier.nodeId)
    for (const { replicas } of [leader, third]) {
      const replica = replicas.replica(range.rangeId)!
      replica.core.onLeaderUnreachable()
      replica.markDirty()
    }
    await stores.until(() => own.core.role === 'leader', 'the next leader')
    expect((await arrive(scene, leader, late))[1]).toBe(0)
    expect([...stores.stores.values()].flatMap(({ fatal }) => fatal)).toEqual([])
  })

  it('does not overtake an earlier write whose timestamp was rejected', async () => {
    const scene = await open('apart')
    const { stores, leader, system, range, key } = scene
    const first = leaving(system, leader, range, key, 'first')
    await textAt(scene, stores.oracle.take())
    const second = leaving(system, leader, range, key, 'second')
    const [one, two] = await Promise.all([arrive(scene, leader, first), arrive(scene, leader, second)])
    expect(two[0]).toBeGreaterThan(one[0])
    expect((await arrive(scene, leader, leaving(system, leader, range, key, 'third')))[1]).toBe(1)
  })
})

describe('a write that a get has missed', () => {
  it('takes a timestamp from after the get', async () => {
    const scene = await open('apart')
    const { stores, leader, system, range, key } = scene
    const request = leaving(system, leader, range, key, 'late')
    const finished = stores.oracle.take()
    expect(await textAt(scene, 0)).toBe('first')
    expect((await arrive(scene, leader, request))[0]).toBeGreaterThan(finished)
    expect((await arrive(scene, leader, leaving(system, leader, range, key, 'next')))[1]).toBe(1)
  })

  it('does so too if the get was sent to the node instead of the range', async () => {
    const scene = await open('apart')
    const { stores, leader, system, range, key } = scene
    const request = leaving(system, leader, range, key, 'late')
    const finished = stores.oracle.take()
    expect(await stores.execute(getsOf(range, key))).toMatchObject({ values: [{ value: { length: 'first'.length } }] })
    expect((await arrive(scene, leader, request))[0]).toBeGreaterThan(finished)
  })

  it('does not use a deposed oracle on the leader’s node', async () => {
    const { scene, late } = await openDeposed()
    const { stores, leader, range, key } = scene
    await moveTo(stores, range, leader)
    await stores.execute(writeOf(range, key, 'second'))
    const stale = stores.oracle.take()
    leader.issuer.issueForWrites = () => stale
    const finished = stores.oracle.take()
    expect(await textAt(scene, 0)).toBe('second')
    expect((await arrive(scene, leader, late))[0]).toBeGreaterThan(finished)
  })

  it('is not excused by a timestamp that the leader requested before the get', async () => {
    const scene = await open('apart')
    const { stores, leader, system, range, key } = scene
    stores.oracle.isHolding = true
    const other = arrive(scene, leader, writeOf(range, `${key}2`, 'other') as WriteRequest)
    await stores.until(() => stores.oracle.inFlight > 0, 'the request has left')
    const request = leaving(system, leader, range, key, 'late')
    const finished = stores.oracle.take()
    expect(await textAt(scene, 0)).toBe('first')
    stores.oracle.deliver()
    await other
    expect((await arrive(scene, leader, request))[0]).toBeGreaterThan(finished)
  })

  it('keeps its timestamp if only other keys were read', async () => {
    const scene = await open('apart')
    const { leader, system, range, key } = scene
    const request = leaving(system, leader, range, `${key}2`, 'second')
    await textAt(scene, 0)
    expect(await arrive(scene, leader, request)).toEqual([request.piggyback!.first, 1])
  })
})

describe('a timestamp of a deposed oracle', () => {
  it('is rejected, whether that oracle is on the gateway or on the leader', async () => {
    const scene = await open('apart')
    const { stores, leader, system, range, key } = scene
    stores.cutOff.add(system.nodeId)
    for (const store of stores.stores.values()) {
      if (store !== system) store.replicas.dispatcher.onNodeGone(system.nodeId)
    }
    await stores.until(() => stores.leaderOf(1) !== undefined, 'a new oracle')
    expect(system.replicas.replica(1)!.core.role).toBe('leader')
    const given = leaving(system, leader, range, key, 'second')
    expect(given.piggyback?.first).toBeGreaterThan(0)
    expect((await arrive(scene, leader, given))[1]).toBe(0)
    // The deposed oracle sees that the sender is in another term.
    const successor = stores.leaderOf(1)!
    const asked = successor.replicas.piggybacked.onLeaving(system.nodeId, 1)!
    expect(system.replicas.piggybacked.onArrived({ ...given, piggyback: { ...asked, first: 0 } })).toBe(0)
  })
})
