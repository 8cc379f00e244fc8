import { CLIENT_IDS_FROM, silentLogger, type Version } from '@cordillera/base'
import { type AdminCommand, type Mutation, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { DEFERRED, type RangeReply, type RangeRequest, type ReadRequest } from '@cordillera/rpc'
import { TimestampOracle } from '@cordillera/timestamps'
import { describe, expect, it, vi } from 'vitest'
import { getsOf, stepOf, TestStoreCluster, writeOf } from '../testing/test-store-cluster.js'

const LEFT = 2
const RANGE = 3
const KEY = 'y'
const OTHER_KEY = 'x'
const FUTURE = 2 ** 50
const transaction = { nodeId: 7, incarnation: 1, sequence: 9 }
const fromClient = { isFromClient: true } as const
const ofOtherKey = { keys: [OTHER_KEY], ...fromClient }
const KINDS = ['read', 'scan'] as const

type Kind = 'read' | 'scan' | 'outcome'
type Scene = Awaited<ReturnType<typeof open>>

/** Node 1 leads every range, and `KEY` has the value "old". */
async function open(nodes = 3) {
  const stores = await TestStoreCluster.open(nodes, 2)
  await stores.untilLedBy(1)
  const range = stores.descriptors[RANGE - 1]!
  await stores.execute(writeOf(range, KEY, 'old'))
  const replica = (node = 1, rangeId = RANGE) => stores.stores.get(node)!.replicas.replica(rangeId)!
  const termOf = (node: number, rangeId = RANGE) => {
    const { replicaId, term } = replica(node, rangeId)
    return { replicaId, term }
  }
  /** A request for `KEY` alone. By default, it names the replica of node 2 and its present term. */
  const requestOf = (kind: Kind, at: Version, fields: Partial<Omit<ReadRequest, 'kind'>> = {}): RangeRequest => {
    const { rangeId = RANGE } = fields
    const epochVersion = replica(1, rangeId).descriptor.epoch.version
    const common = { rangeId, epochVersion, at, byFollower: false, senderReplica: termOf(2, rangeId), ...fields }
    if (kind === 'read') return { kind, keys: [KEY], ...common }
    if (kind === 'outcome') return { kind, primaryKey: KEY, transaction, ...common }
    return { kind, start: KEY, end: 'z', reverse: false, limit: 9, bytesMax: 999, values: true, ...common }
  }
  /** Gives the node time to answer. The returned array also collects a later reply. */
  const ask = async (request: RangeRequest, node = 1): Promise<string[]> => {
    const replies: string[] = []
    stores.stores.get(node)!.replicas.execute(request, (reply) => replies.push(textOf(reply)))
    await stores.pass(20)
    return replies
  }
  /** Stops writes once they have timestamps. Returns a function that lets them go. */
  const stall = (stage: 'claimed' | 'proposed') => {
    if (stage === 'claimed') stores.oracle.isHolding = true
    else stores.loses = (message) => message.kind === 'append-request' && message.entries.length > 0
    return () => {
      stores.oracle.deliver()
      stores.loses = () => false
      return stores.pass(500)
    }
  }
  /** Elects another leader. Node 1 does not notice, because it misses its ticks meanwhile. */
  const depose = async (): Promise<void> => {
    const tick = vi.spyOn(replica().core, 'tick').mockReturnValue()
    stores.cutOff.add(1)
    for (const [node, { replicas }] of stores.stores) if (node !== 1) replicas.dispatcher.onLinkDown(1)
    await stores.until(() => stores.leaderOf(RANGE) !== undefined, 'another leader')
    expect(replica().isReadyLeader).toBe(true)
    tick.mockRestore()
  }
  /** Writes "new" with a piggybacked timestamp, and returns the version that the leader chose. */
  const forward = async (first: Version, rangeId = RANGE): Promise<Version> => {
    const piggyback = { first, ...termOf(stores.leaderOf(rangeId)!.nodeId, SYSTEM_RANGE_ID) }
    const reply = await stores.execute({ piggyback, ...writeOf(replica(1, rangeId).descriptor, KEY, 'new') })
    return reply.kind === 'written' ? reply.outcomes[0]! : 0
  }
  const mutations = [putOf(KEY, 'new')]
  const lock = stepOf(range, KEY, {
    step: 'lock',
    transaction,
    begunAfter: 0,
    primaryKey: 'b',
    mutations,
    secondaryKeys: [],
  })
  return { stores, oracle: stores.oracle, range, lock, replica, termOf, requestOf, ask, stall, depose, forward }
}

function putOf(key: string, text: string): Mutation & { kind: 'put' } {
  return { kind: 'put', key, value: new TextEncoder().encode(text) }
}

function textOf(reply: RangeReply): string {
  if (reply.kind !== 'values' && reply.kind !== 'scanned') return reply.kind === 'refused' ? reply.reason : reply.kind
  const values = reply.kind === 'values' ? reply.values : reply.entries
  return values.map((one) => (one === DEFERRED ? 'deferred' : one && new TextDecoder().decode(one.value))).join()
}

describe.each(KINDS)('a %s at a snapshot', (kind) => {
  describe.each([
    ['from a node', 'proposed', {}],
    ['that needs a round', 'proposed', { senderReplica: { replicaId: 0, term: 0 } }],
    ['from a client', 'proposed', fromClient],
    ['from a client', 'claimed', fromClient],
  ] as const)('%s, while a write is %s,', (_, stage, fields) => {
    it('waits only if the write has one of its keys', async () => {
      const { oracle, range, requestOf, ask, stall } = await open()
      const many = Array.from({ length: 300 }, (_, i) => putOf(i === 0 ? KEY : OTHER_KEY + i, 'many'))
      for (const [write, atOnce, atLast] of [
        [writeOf(range, OTHER_KEY, 'new'), ['old'], ['old']],
        [writeOf(range, KEY, 'new'), [], ['new']],
        [stepOf(range, KEY, { step: 'group', mutations: many }), [], ['many']],
      ] as const) {
        const release = stall(stage)
        await ask(write)
        const replies = await ask(requestOf(kind, oracle.take(), fields))
        expect(replies).toEqual(atOnce)
        await release()
        expect(replies).toEqual(atLast)
      }
    })
  })

  it('waits for a write at its snapshot, but not for one above it', async () => {
    const { oracle, range, requestOf, ask, stall } = await open()
    const release = stall('proposed')
    const before = oracle.take()
    for (const value of ['new', 'newer']) await ask(writeOf(range, KEY, value))
    const replies = [await ask(requestOf(kind, before)), await ask(requestOf(kind, before + 1))]
    expect(replies).toEqual([['old'], []])
    await release()
    expect(replies).toEqual([['old'], ['new']])
  })

  it('makes a forwarded write ask the oracle if a client may have missed it', async () => {
    const { oracle, requestOf, ask, forward } = await open()
    const [older, first, at] = [oracle.take(), oracle.take(), oracle.take()]
    for (const one of [at, older]) expect(await ask(requestOf(kind, one, fromClient))).toEqual(['old'])
    expect(oracle.next).toBe(at + 1)
    expect(await forward(first)).toBeGreaterThan(at)
    // A read affects only its own keys, and a scan only the timestamps up to its snapshot.
    await ask(requestOf(kind, oracle.take(), kind === 'read' ? ofOtherKey : fromClient))
    const above = oracle.take()
    expect(await forward(above)).toBe(above)
  })

  it('is not forgotten when an earlier request for timestamps ends', async () => {
    const { oracle, range, requestOf, ask, stall, forward } = await open()
    const release = stall('claimed')
    await ask(writeOf(range, OTHER_KEY, 'new'))
    const [first, at] = [oracle.take(), oracle.take()]
    await ask(requestOf(kind, at, fromClient))
    await release()
    expect(await forward(first)).toBeGreaterThan(at)
  })

  it('begins again with a round if it finds no record', async () => {
    const { stores, oracle, range, lock, requestOf, ask, depose } = await open()
    await stores.execute(lock)
    const version = oracle.take()
    // The sender's term is honest, but a new leader resolves the intent before the request arrives.
    const request = requestOf(kind, oracle.take())
    await depose()
    await stores.execute(stepOf(range, KEY, { step: 'resolve', transaction, version, keys: [KEY] }))
    stores.lookUpOutcome = async () => ({ kind: 'decided', state: 'absent', version: 0 })
    const replies = await ask(request)
    await stores.until(() => replies.length > 0, 'an answer')
    expect([replies, textOf(await stores.execute(request))]).toEqual([['not-leader'], 'new'])
  })
})

it('a read waits for a write of any of its keys', async () => {
  const { oracle, range, requestOf, ask, stall } = await open()
  const release = stall('proposed')
  await ask(writeOf(range, KEY, 'new'))
  const replies = await ask(requestOf('read', oracle.take(), { keys: [OTHER_KEY, KEY] }))
  await release()
  expect(replies).toEqual([',new'])
})

it.each(['outcome', 'index'] as const)('a request for an %s waits for every proposal', async (kind) => {
  const { oracle, range, requestOf, ask, stall } = await open()
  const release = stall('proposed')
  await ask(writeOf(range, OTHER_KEY, 'new'))
  const at = oracle.take()
  const replies = await ask(kind === 'index' ? { kind, rangeId: RANGE, at } : requestOf(kind, at))
  expect(replies).toEqual([])
  await release()
  expect(replies).toEqual([kind === 'index' ? 'indexed' : 'decided'])
})

describe.each([...KINDS, 'outcome'] as const)("the sender's term in a request of kind %s", (kind) => {
  it('saves the round only if another voter is in the term of the leader', async () => {
    const { stores, oracle, termOf, requestOf, ask } = await open()
    const { replicaId, term } = termOf(2)
    for (const [senderReplica, rounds] of [
      [{ replicaId, term }, 0],
      [{ replicaId, term: term - 1 }, 1],
      [{ replicaId, term: term + 1 }, 1],
      [{ replicaId: 99, term }, 1],
      [termOf(1), 1],
    ] as const) {
      const replies = await ask(requestOf(kind, oracle.take(), { senderReplica }))
      expect([replies, stores.termsAsked.splice(0).length]).toEqual([[kind === 'outcome' ? 'decided' : 'old'], rounds])
    }
  })

  it('does not count before a new leader has committed in its term', async () => {
    const { stores, oracle, range, replica, requestOf, ask } = await open()
    // The followers store the write, but never hear that it has committed.
    const index = replica().core.lastIndex + 1
    stores.loses = (message) => replica().core.commitIndex >= index && message.kind.startsWith('append')
    await stores.execute(writeOf(range, KEY, 'new'))
    stores.isolate(1)
    await stores.until(() => stores.leaderOf(RANGE) !== undefined, 'another leader')
    const { nodeId } = stores.leaderOf(RANGE)!
    const { replicaId, term } = replica(nodeId === 2 ? 3 : 2)
    const replies = await ask(requestOf(kind, oracle.take(), { senderReplica: { replicaId, term } }), nodeId)
    expect(replies).toEqual([])
    stores.loses = () => false
    await stores.until(() => replies.length > 0, 'an answer')
    expect(replies).toEqual([kind === 'outcome' ? 'decided' : 'new'])
  })
})

it('a get of an expiring value begins again with a round', async () => {
  const { stores, range, requestOf, ask, depose } = await open()
  await stores.execute(
    stepOf(range, KEY, { step: 'group', mutations: [{ guard: { ttlMs: 5 }, ...putOf(KEY, 'old') }] }),
  )
  const request = requestOf('read', 0)
  await depose()
  // The value is replaced before it expires, so the key is never absent.
  await stores.execute(writeOf(range, KEY, 'new'))
  stores.oracle.next += 10_000
  const replies = await ask(request)
  await stores.until(() => replies.length > 0, 'an answer')
  expect(replies).toEqual(['not-leader'])
})

describe.each(KINDS)("a client's %s at a future snapshot", (kind) => {
  it.each([
    ['on the leader', 1, false, 'old'],
    ['through a follower', 2, false, 'snapshot-expired'],
    ['through a record lookup', 1, true, 'snapshot-expired'],
  ])('raises no max read timestamp %s', async (_, node, isLocked, answer) => {
    const { stores, oracle, range, lock, replica, requestOf, ask } = await open()
    if (isLocked) await stores.execute(lock)
    stores.lookUpOutcome = async (_, at) => {
      replica().requests.execute(
        { kind: 'outcome', rangeId: RANGE, epochVersion: 1, at, primaryKey: KEY, transaction },
        () => {},
      )
      return { kind: 'decided', state: 'pending', version: 0 }
    }
    const fields = { byFollower: node !== 1, ...fromClient }
    expect(await ask(requestOf(kind, FUTURE, fields), node)).toEqual([answer])
    for (const one of [1, 2]) expect(replica(one).newestTimestamp).toBeLessThan(oracle.next)
    expect(await ask(writeOf(range, OTHER_KEY, 'new'))).toEqual(['written'])
    // An issued snapshot passes the same check, and then raises the max read timestamp.
    const issued = oracle.take()
    expect(await ask(requestOf(kind, issued, fields), node)).toEqual(['old'])
    expect(replica().newestTimestamp === issued).toBe(answer === 'snapshot-expired')
  })

  it('makes only one forwarded write ask the oracle', async () => {
    const { oracle, requestOf, ask, forward } = await open()
    await ask(requestOf(kind, FUTURE, fromClient))
    const asksOracle = async (first = oracle.take()) => (await forward(first)) !== first
    expect([await asksOracle(), await asksOracle()]).toEqual([true, false])
    await ask(requestOf(kind, oracle.take(), kind === 'read' ? ofOtherKey : fromClient))
    expect(await asksOracle()).toBe(false)
  })
})

describe('a false term', () => {
  it.each([...KINDS, 'gets', 'stale'] as const)('in a %s request confirms no other read', async (kind) => {
    const { stores, oracle, range, termOf, requestOf, ask, depose } = await open()
    const lie = { senderReplica: termOf(2), ...fromClient }
    await depose()
    await stores.execute(writeOf(range, KEY, 'new'))
    const at = oracle.take()
    const stale = { staleMs: 60_000 }
    const honest = [requestOf('read', at), requestOf('read', 0), requestOf('read', 0, stale), getsOf(range, KEY)]
    const lies = {
      read: requestOf('read', at, lie),
      scan: requestOf('scan', at, lie),
      gets: { senderReplicas: [lie.senderReplica], ...getsOf(range, KEY) },
      stale: requestOf('read', 0, { ...stale, ...lie }),
    }
    const replies = [await ask(honest[0]!)]
    expect(await ask(lies[kind])).toEqual(kind === 'stale' ? [] : ['old'])
    for (const request of honest) replies.push(await ask(request))
    await stores.until(() => replies.every(({ length }) => length > 0), 'all answers')
    expect(replies.flat()).toEqual([...Array(4).fill('not-leader'), 'deferred'])
  })

  it.each([3, 5])('gets no other caller a timestamp, and moves no safe point (%i voters)', async (nodes) => {
    const { stores, replica, termOf, ask } = await open(nodes)
    const deps = {
      clock: stores.clock,
      logger: silentLogger,
      knownNodes: () => [],
      onFatal: () => expect.unreachable(),
    }
    const oracle = new TimestampOracle(deps)
    oracle.onLeading(replica(1, SYSTEM_RANGE_ID))
    Object.assign(stores.stores.get(1)!.issuer, { issue: oracle.issue.bind(oracle) })
    const wanted = { nodeId: CLIENT_IDS_FROM, count: 1, oldestSnapshot: 1, hasSnapshots: true }
    const request = { kind: 'timestamps', rangeId: SYSTEM_RANGE_ID, ...wanted, ...termOf(2, SYSTEM_RANGE_ID) } as const
    await stores.pass(20)
    expect(await ask(request)).toEqual(['timestamps'])
    const safePoint = () => oracle.issue({ ...wanted, count: 0 })!.safePoint.lowest
    const before = safePoint()
    // The oracle loses its quorum. Only the voter that the client names could complete it.
    for (const node of [2, 3, 4]) stores.cutOff.add(node)
    const honest = { ...request, nodeId: 2, replicaId: 0, term: 0 }
    const replies = [await ask(honest)]
    const toLiar = await ask({ ...request, oldestSnapshot: FUTURE })
    oracle.advanceSafePoint()
    replies.push(await ask(honest))
    // With five voters, a client waits for the shared round, where its term does not count.
    expect([toLiar, replies.flat(), safePoint()]).toEqual([nodes === 3 ? ['timestamps'] : [], [], before])
  })
})

async function command({ stores, replica }: Scene, rangeId: number, admin: AdminCommand): Promise<void> {
  replica(1, rangeId).proposeAdmin(admin, () => {})
  await stores.pass(500)
}

/** Each returns the range that has `KEY` afterwards. */
const changes = {
  async split(scene: Scene) {
    await command(scene, RANGE, {
      kind: 'split',
      epoch: scene.range.epoch,
      key: KEY,
      rangeId: 50,
      replicaIds: [51, 52, 53],
    })
    return 50
  },
  async merge(scene: Scene) {
    const { stores, replica } = scene
    await command(scene, LEFT, { kind: 'begin', version: 1, rightId: RANGE, attempt: 1 })
    await command(scene, RANGE, { kind: 'freeze', version: 1, leftId: LEFT, attempt: 1 })
    for (const { stateStore } of stores.stores.values()) await stores.clock.run(stateStore.flush())
    const { epoch } = replica(1, LEFT).descriptor
    await command(scene, LEFT, { kind: 'merge', epoch, attempt: 1, right: replica().descriptor })
    return LEFT
  },
  async transfer({ stores, replica }: Scene) {
    replica().core.transferLeadership(replica(3).replicaId)
    replica().markDirty()
    await stores.until(() => replica(3).isReadyLeader, 'the transfer')
    return RANGE
  },
}

describe.each(KINDS)("a client's %s", (kind) => {
  it.each(['split', 'merge', 'transfer'] as const)(
    'finds the same value at its snapshot after a %s',
    async (change) => {
      const scene = await open()
      const { stores, oracle, requestOf, ask, forward } = scene
      const [first, at] = [oracle.take(), oracle.take()]
      const request = requestOf(kind, at, fromClient)
      expect(await ask(request)).toEqual(['old'])
      const rangeId = await changes[change](scene)
      // A write that names the epoch after a merge is sent after it, so its timestamp cannot be old.
      expect(await forward(change === 'merge' ? oracle.take() : first, rangeId)).toBeGreaterThan(at)
      expect(await ask(request)).toEqual([change === 'transfer' ? 'not-leader' : 'epoch-mismatch'])
      expect(textOf(await stores.execute(requestOf(kind, at, { rangeId, ...fromClient })))).toBe('old')
    },
  )
})
