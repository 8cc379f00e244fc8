import type { Descriptor } from '@cordillera/ranges'
import type { RangeRequest, ReadRequest } from '@cordillera/rpc'
import { describe, expect, it, vi } from 'vitest'
import { keyIn, readOf, TestStoreCluster, writeOf } from '../testing/test-store-cluster.js'

const getOf = (range: Descriptor) => readOf(range, keyIn(range, 'k')) as ReadRequest

/** Node 1 leads all ranges, and they are quiescent. Its rounds ask node 2 first. */
async function open(nodes = 3, count = 1) {
  const stores = await TestStoreCluster.open(nodes, count)
  await stores.untilLedBy(1)
  const ranges = stores.descriptors.slice(1)
  const range = ranges[0]!
  const on = (node: number) => stores.stores.get(node)!.replicas
  const replicaOn = (node: number) => on(node).replica(range.rangeId)!
  const isAsleep = () =>
    [...stores.stores.keys()].every((node) => ranges.every(({ rangeId }) => on(node).replica(rangeId)!.core.quiescent))
  await stores.until(isAsleep, 'quiescence')
  const answers: string[] = []
  const send = (request: RangeRequest = getOf(range), node = 1) =>
    on(node).execute(request, ({ kind }) => answers.push(kind))
  const answersAfter = async (ms: number) => {
    await stores.pass(ms)
    return answers.splice(0)
  }
  /** The last node takes over and commits a write. The `unaware` nodes notice nothing. */
  const depose = async (unaware = [1]) => {
    const ids = unaware.map((node) => replicaOn(node).replicaId)
    stores.loses = ({ to }) => ids.includes(to)
    const { replicaId: to, term } = replicaOn(nodes)
    replicaOn(nodes).step({ kind: 'timeout-now', from: ids[0]!, to, term }, 1)
    await stores.until(() => replicaOn(nodes).isReadyLeader, 'a new leader')
    send(writeOf(range, keyIn(range, 'k'), 'new'), nodes)
    expect(await answersAfter(20)).toEqual(['written'])
    expect(replicaOn(1).core).toMatchObject({ role: 'leader', quiescent: true })
  }
  return { stores, ranges, range, on, replicaOn, isAsleep, send, answersAfter, depose }
}

describe('a request for timestamps to five voters', () => {
  async function openAsking(askingNode: number) {
    const world = await open(5)
    const { replicaId, term } = world.on(askingNode).replica(1)!
    const wanted = { kind: 'timestamps', rangeId: 1, count: 1, oldestSnapshot: 0, hasSnapshots: false } as const
    return { ...world, request: { ...wanted, nodeId: askingNode, replicaId, term } }
  }

  it.each([
    ['counts the voter that sent it', 2, 0, [3]],
    ['does not count a voter in a later term', 2, 1, [2, 3]],
    ['does not count the leader twice', 1, 0, [2, 3]],
  ])('%s', async (_, node, termsAhead, asked) => {
    const { stores, send, answersAfter, request } = await openAsking(node)
    send({ ...request, term: request.term + termsAhead })
    expect(await answersAfter(1)).toEqual(['timestamps'])
    expect(stores.termsAsked.map(({ to }) => to)).toEqual(asked)
  })

  it('is refused if only its sender agrees', async () => {
    const { stores, send, answersAfter, request } = await openAsking(2)
    for (const node of [3, 4, 5]) stores.cutOff.add(node)
    send(request)
    expect(await answersAfter(5_000)).toEqual(['refused'])
  })
})

describe('reads of quiescent ranges', () => {
  it.each([
    [3, [2]],
    [5, [2, 3]],
  ])('share one request per node of a quorum of %i voters', async (nodes, asked) => {
    const { stores, ranges, send, answersAfter } = await open(nodes, 8)
    for (const range of ranges) send(getOf(range))
    expect(await answersAfter(1)).toEqual(ranges.map(() => 'values'))
    expect(stores.termsAsked.map(({ to }) => to)).toEqual(asked)
  })

  it('wake no replica, whatever their kind', async () => {
    const { stores, range, replicaOn, send, answersAfter, isAsleep } = await open()
    // Without an entry, a follower read would have no commit to announce.
    await stores.execute(writeOf(range, keyIn(range, 'k'), 'v'))
    await stores.until(isAsleep, 'quiescence')
    const onRaftMessage = vi.spyOn(stores, 'loses')
    const get = getOf(range)
    const page = { start: range.start, end: range.end, reverse: false, limit: 1, bytesMax: 100, values: true }
    send(get)
    send({ ...get, at: 1 })
    send({ ...get, ...page, kind: 'scan', at: 1 })
    send({ ...get, byFollower: true }, 2)
    send({ ...get, byFollower: true, staleMs: 100 }, 3)
    expect((await answersAfter(10)).sort()).toEqual(['scanned', 'values', 'values', 'values', 'values'])
    expect(isAsleep()).toBe(true)
    expect(onRaftMessage.mock.calls.filter(([{ from }]) => from === replicaOn(1).replicaId)).toEqual([])
  })

  it('wait one tick for a silent node, and then all ranges avoid it', async () => {
    const { stores, ranges, send, answersAfter, isAsleep } = await open(3, 2)
    stores.replyDelaysMs.set(2, 60_000)
    send()
    expect(await answersAfter(101)).toEqual(['values'])
    send(getOf(ranges[1]!))
    expect([await answersAfter(1), isAsleep()]).toEqual([['values'], true])
  })

  it('ask another node at once if a replica is quarantined', async () => {
    const { on, replicaOn, send, answersAfter } = await open()
    on(2).quarantine.giveUp(replicaOn(2))
    send()
    expect(await answersAfter(1)).toEqual(['values'])
  })

  it('are refused if all peers are silent', async () => {
    const { stores, send, answersAfter } = await open()
    stores.loses = () => true
    stores.replyDelaysMs.set(2, 60_000).set(3, 60_000)
    send()
    expect(await answersAfter(2_000)).toEqual(['refused'])
  })
})

describe('after a write', () => {
  it('reads do not keep the group awake', async () => {
    const { stores, range, send, isAsleep } = await open()
    await stores.execute(writeOf(range, keyIn(range, 'k'), 'v'))
    for (let i = 0; i < 40; i++) {
      send()
      await stores.pass(50)
    }
    expect(isAsleep()).toBe(true)
  })

  it('a follower read does not wait for a heartbeat', async () => {
    const { stores, range, send, answersAfter } = await open()
    await stores.execute(writeOf(range, keyIn(range, 'k'), 'v'))
    send({ ...getOf(range), byFollower: true }, 3)
    expect(await answersAfter(5)).toEqual(['values'])
  })
})

describe('a leader that was deposed in its sleep', () => {
  it('finds out at its first read', async () => {
    const { stores, replicaOn, send, answersAfter, depose } = await open()
    await depose()
    stores.loses = () => false
    send()
    expect([await answersAfter(5), replicaOn(1).core.role]).toEqual([['refused'], 'follower'])
  })

  it('is not confirmed by a minority, however often that answers', async () => {
    const { send, answersAfter, depose } = await open(5)
    await depose([1, 2])
    send()
    expect(await answersAfter(3_000)).toEqual(['refused'])
  })

  it('is not confirmed by a voter that has restarted', async () => {
    const { stores, send, answersAfter, depose } = await open()
    await depose()
    await stores.restart(2)
    send()
    expect(await answersAfter(3_000)).toEqual(['refused'])
  })

  it('is not confirmed by a node that has lost its replica', async () => {
    const { on, replicaOn, send, answersAfter, depose } = await open()
    await depose()
    void on(2).lifecycle.destroy(replicaOn(2).state)
    send()
    expect(await answersAfter(3_000)).toEqual(['refused'])
  })

  it('is not confirmed by another replica on the same node, as after a recovery', async () => {
    const { on, replicaOn, send, answersAfter, depose } = await open()
    await depose()
    const peers = [{ replicaId: 99, term: replicaOn(1).term }]
    vi.spyOn(on(2).dispatcher, 'onTerms').mockReturnValue({ kind: 'terms', peers })
    send()
    expect(await answersAfter(3_000)).toEqual(['refused'])
  })

  it.each([0, 50])('serves only the reads that are older than a reply (round trip %i ms)', async (roundTripMs) => {
    const { stores, send, answersAfter, depose } = await open()
    stores.roundTripMs = roundTripMs
    stores.replyDelaysMs.set(2, 80)
    send()
    await stores.pass(1)
    await depose()
    send()
    expect(await answersAfter(3_000)).toEqual(['values', 'refused'])
  })
})

it('a round in a joint configuration waits for both majorities', async () => {
  const { stores, replicaOn, send, answersAfter } = await open(5)
  const idsOn = (...nodes: number[]) => nodes.map((node) => replicaOn(node).replicaId)
  replicaOn(1).core.onConfiguration({ voters: idsOn(1, 2, 3), outgoing: idsOn(1, 4, 5), learners: [] })
  stores.replyDelaysMs.set(4, 20).set(5, 20)
  send()
  expect([await answersAfter(10), await answersAfter(15)]).toEqual([[], ['values']])
})

it('a quarantined replica confirms no leader', async () => {
  const { on, replicaOn, send, answersAfter } = await open()
  for (const node of [2, 3]) on(node).quarantine.giveUp(replicaOn(node))
  send()
  expect(await answersAfter(3_000)).toEqual(['refused'])
})

it('a leader that steps down during a round serves no read', async () => {
  const { stores, replicaOn, send, answersAfter } = await open()
  stores.replyDelaysMs.set(2, 80)
  send()
  await stores.pass(1)
  const { replicaId: to, term, core } = replicaOn(1)
  // The reply arrives before the ready loop has seen the change of role.
  core.step({ kind: 'heartbeat-reply', from: replicaOn(3).replicaId, to, term: term + 1 })
  expect(await answersAfter(90)).toEqual([])
  replicaOn(1).markDirty()
  expect(await answersAfter(1)).toEqual(['refused'])
})
