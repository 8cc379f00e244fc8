import { type Descriptor, type Mutation, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { DEFERRED, type RangeReply, type RangeRequest, type ReplicaTerm } from '@cordillera/rpc'
import { expect, test, vi } from 'vitest'
import { keyIn, stepOf, TestStoreCluster, writeOf } from '../testing/test-store-cluster.js'
import { STRAGGLER_MS } from './multi-range-get-handler.js'

type Get = readonly [range: Descriptor, key: string]

/** Node 1 leads two ranges. Their keys `a` and `b` hold the values `a` and `b`. */
async function open(nodes = 3) {
  const stores = await TestStoreCluster.open(nodes, 2)
  const replicas = await stores.untilLedBy(1)
  const [, left, right] = stores.descriptors as [Descriptor, Descriptor, Descriptor]
  const a: Get = [left, keyIn(left, 'a')]
  const b: Get = [right, keyIn(right, 'b')]
  await stores.execute(writeOf(...a, 'a'))
  await stores.execute(writeOf(...b, 'b'))
  await stores.pass(10)
  stores.termsAsked.length = 0
  /** Returns the replies so far, as text. */
  const start = (request: RangeRequest, node = 1): string[] => {
    const replies: string[] = []
    stores.stores.get(node)!.replicas.execute(request, (reply) => replies.push(textOf(reply)))
    return replies
  }
  const get = async (gets: readonly Get[], waitMs = 1): Promise<string[]> => {
    const replies = start(getsOf(gets))
    await stores.pass(waitMs)
    return replies
  }
  const senderTermOn = (node: number, [{ rangeId }]: Get): ReplicaTerm => {
    const { replicaId, term } = stores.stores.get(node)!.replicas.replica(rangeId)!
    return { replicaId, term }
  }
  /** The range's other replicas stop answering, as if they had been removed. */
  const losePeersOf = ([{ rangeId }]: Get): void => {
    for (const store of stores.stores.values()) if (store.nodeId !== 1) store.replicas.replica(rangeId)!.close()
  }
  return { stores, replicas, a, b, start, get, senderTermOn, losePeersOf }
}

function getsOf(gets: readonly Get[], senderReplicas?: ReplicaTerm[]): RangeRequest {
  const rangeIds = gets.map(([{ rangeId }]) => rangeId)
  return { kind: 'gets', rangeId: rangeIds[0]!, rangeIds, keys: gets.map(([, key]) => key), senderReplicas }
}

function textOf(reply: RangeReply): string {
  if (reply.kind !== 'values') return reply.kind === 'refused' ? reply.reason : reply.kind
  const shown = reply.values.map((one) => (one === DEFERRED ? 'deferred' : Buffer.from(one?.value ?? '-').toString()))
  return shown.map((text) => text.slice(0, 8)).join()
}

test.each([
  [1, 0],
  [3, 1],
  [5, 2],
])('with %i voters, %i requests confirm all ranges of all calls of a turn', async (voters, requests) => {
  const { stores, a, b, start } = await open(voters)
  const replies = [start(getsOf([a, b, [a[0], `${a[1]}-absent`]])), start(getsOf([b]))]
  await stores.pass(1)
  expect(replies).toEqual([['a,b,-'], ['b']])
  expect(stores.termsAsked).toHaveLength(requests)
})

test("the gateway's replica confirms a leader only if the two form a quorum in its term", async () => {
  const three = await open(3)
  const senderReplica = three.senderTermOn(2, three.a)
  expect(three.start(getsOf([three.a], [senderReplica]))).toEqual(['a'])
  expect(three.start(getsOf([three.a], [{ ...senderReplica, term: senderReplica.term + 1 }]))).toEqual([])
  const five = await open(5)
  expect(five.start(getsOf([five.a], [five.senderTermOn(2, five.a)]))).toEqual([])
})

test('a deposed leader defers instead of returning its old value', async () => {
  const { stores, a, get, replicas } = await open()
  await stores.until(() => replicas.replica(a[0].rangeId)!.core.quiescent, 'the range to quiesce')
  stores.isolate(1)
  await stores.until(() => stores.leaderOf(a[0].rangeId) !== undefined, 'a new leader')
  await stores.execute(writeOf(...a, 'new'))
  expect(await get([a], 5_000)).toEqual(['deferred'])
})

test('a range without a quorum delays another one briefly, and only once', async () => {
  const { stores, a, b, get, losePeersOf } = await open()
  losePeersOf(a)
  const first = await get([a, b], STRAGGLER_MS - 1)
  expect(first).toEqual([])
  await stores.pass(2)
  expect(first).toEqual(['deferred,b'])
  expect(await get([a, b])).toEqual(['deferred,b'])
})

test('a range whose round was late is served again once that has ended', async () => {
  const { stores, a, b, start, get, senderTermOn } = await open()
  stores.replyDelaysMs.set(2, 50).set(3, 50)
  const replies = start(getsOf([a, b], [{ replicaId: 0, term: 0 }, senderTermOn(2, b)]))
  await stores.pass(60)
  expect(replies).toEqual(['deferred,b'])
  expect(await get([a, b], 60)).toEqual(['a,b'])
})

test('a call does not wait for a quorum that is known to be slow, until it is fast again', async () => {
  const { stores, a, b, start, get, senderTermOn } = await open()
  const getBoth = () => start(getsOf([a, b], [{ replicaId: 0, term: 0 }, senderTermOn(2, b)]))
  stores.replyDelaysMs.set(2, 50).set(3, 50)
  // Each of the two peers must have been slow once.
  for (let peer = 0; peer < 2; peer++) expect(await get([a], 60)).toEqual(['a'])
  for (let round = 0; round < 3; round++) {
    expect(getBoth()).toEqual(['deferred,b'])
    await stores.pass(120)
  }
  stores.replyDelaysMs.clear()
  getBoth()
  await stores.pass(1)
  const replies = getBoth()
  await stores.pass(1)
  expect(replies).toEqual(['a,b'])
})

test('a call whose only range is lost ends within two ticks', async () => {
  const { a, get, losePeersOf } = await open()
  losePeersOf(a)
  expect(await get([a], 200)).toEqual(['deferred'])
})

test('a call waits for its only range if that is known to be distant', async () => {
  const { stores, a, get } = await open()
  stores.roundTripMs = 300
  stores.replyDelaysMs.set(2, 300).set(3, 300)
  expect(await get([a], 310)).toEqual(['a'])
})

test('a call does not wait for a range whose links to a quorum are down', async () => {
  const { stores, a, start } = await open()
  stores.isolate(1)
  expect(start(getsOf([a]))).toEqual(['deferred'])
})

test('a node defers the keys of ranges that it does not lead, or that do not hold them', async () => {
  const { stores, a, b, get, start } = await open()
  const system = stores.descriptors.find(({ rangeId }) => rangeId === SYSTEM_RANGE_ID)!
  const unknown = { ...a[0], rangeId: 99 }
  const gets: Get[] = [a, [a[0], b[1]], [unknown, a[1]], [system, keyIn(system, 'k')]]
  expect(await get(gets)).toEqual(['a,deferred,deferred,deferred'])
  expect(start(getsOf([a, b]), 2)).toEqual(['deferred,deferred'])
})

test('a key is deferred if its range changes while the leader is confirmed', async () => {
  const { stores, replicas, a, b, start } = await open()
  const replies = start(getsOf([a, b]))
  const { state } = replicas.replica(a[0].rangeId)!
  Object.assign(state, { descriptor: { ...state.descriptor, end: a[1] } })
  await stores.pass(1)
  expect(replies).toEqual(['deferred,b'])
})

test('a key is deferred while its range has not applied all commits', async () => {
  const { replicas, a, b, get } = await open()
  const { core } = replicas.replica(a[0].rangeId)!
  vi.spyOn(core, 'commitIndex', 'get').mockReturnValue(core.commitIndex + 1)
  expect(await get([a, b])).toEqual(['deferred,b'])
})

test('a key with an intent is deferred, and its neighbour is not', async () => {
  const { stores, a, get } = await open()
  const key = `${a[1]}-locked`
  const mutations: Mutation[] = [{ kind: 'put', key, value: Buffer.from('new') }]
  const transaction = { nodeId: 7, incarnation: 1, sequence: 9 }
  const lock = { step: 'lock', transaction, begunAfter: 0, primaryKey: 'p', mutations, secondaryKeys: [] } as const
  await stores.execute(stepOf(a[0], key, lock))
  expect(await get([[a[0], key], a])).toEqual(['deferred,a'])
})

test.each([
  ['expires', () => ({ version: 1, value: Buffer.from('a'), expiresAt: 2 })],
  ['cannot be read', () => Promise.reject(new Error('damaged'))],
])('a value that %s is deferred', async (_, read) => {
  const { stores, a, b, get } = await open()
  vi.spyOn(stores.stores.get(1)!.stateStore, 'read').mockImplementationOnce(read)
  expect(await get([a, b])).toEqual(['deferred,b'])
})

test('a reply stops early if the values are large, or the disk is slow', async () => {
  const { stores, a, get } = await open()
  const read = vi.spyOn(stores.stores.get(1)!.stateStore, 'read')
  const many = Array<Get>(100).fill(a)
  read.mockReturnValue({ version: 1, value: Buffer.alloc(3 << 20, 'L') })
  expect(await get(many)).toEqual(['LLLLLLLL'])
  read.mockClear().mockImplementation(async () => ({ version: 1, value: Buffer.from('s') }))
  expect(await get(many)).toEqual(['s,s,s,s,s,s,s,s'])
  expect(read).toHaveBeenCalledTimes(8)
})

test('served keys count as load, and deferred ones do not', async () => {
  const { replicas, a, b, get } = await open()
  await get([a, a, [b[0], a[1]]])
  expect(replicas.replica(a[0].rangeId)!.counts).toMatchObject({ reads: 2, readBytes: 2 })
  expect(replicas.replica(b[0].rangeId)!.counts).toMatchObject({ reads: 0 })
})

test('a store that closes answers the calls that wait', async () => {
  const { stores, replicas, a, start } = await open()
  const replies = start(getsOf([a]))
  replicas.close()
  await stores.pass(50)
  expect(replies).toEqual(['closing'])
})
