import { type Key, promised, silentLogger, type Version } from '@cordillera/base'
import { CordilleraNode } from '@cordillera/node'
import { Authenticator, Login, SYSTEM_RANGE_ID, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { PeerLinks, type RangeReply, type RangeRequest } from '@cordillera/rpc'
import { MachineClock, type SimulatedNode } from '@cordillera/simulator'
import { afterEach, describe, expect, test, vi } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { connect, FULL_SCAN, get, PREFIX, seenOf } from '../workloads/requests.js'

const KEY = 'z'
const STORED_KEY: Key = PREFIX + KEY
const SCAN = { ...FULL_SCAN, start: STORED_KEY }
const CLIENT_HOST = 'reader:1'
/** At this rate, no timer of a clock falls due during a test. */
const STOPPED = 1e-9
const delays = { minMs: 0.5, maxMs: 0.5, rareEvery: 1, rareMs: 0 }

let world: WatchFixture
let rangeId: number
/** The machines that run the oracle, lead the range of `KEY`, and do neither. */
let oracle: SimulatedNode
let leader: SimulatedNode
let third: SimulatedNode

const idOf = ({ node }: SimulatedNode) => node!.identity.nodeId
const replicaOn = ({ replicas }: SimulatedNode, id: number) =>
  replicas.find(({ descriptor }) => descriptor.rangeId === id)!
const openSnapshot = ({ snapshots }: Pick<CordilleraNode, 'snapshots'>) =>
  promised<Version>((done) => snapshots.openShared(world.deadlineMs, done))

async function start(): Promise<void> {
  world = await WatchFixture.start({ delays })
  ;[oracle, leader, third] = world.cluster.machines as [SimulatedNode, SimulatedNode, SimulatedNode]
  rangeId = world.rangeOf(KEY)
  if (world.leaderOf(KEY) !== leader) await world.operate({ kind: 'transfer-leader', rangeId, nodeId: idOf(leader) })
  await world.put(KEY, 'old')
}

afterEach(() => {
  vi.restoreAllMocks()
  expect(world.cluster.failures).toEqual([])
})

/** Cuts a machine off from its peers, but not from clients. Its clocks stop, so it never notices. */
async function depose(old: SimulatedNode): Promise<void> {
  const { machines, network } = world.cluster
  old.clock.drift(STOPPED)
  vi.spyOn(old.clock, 'wallMs').mockReturnValue(old.clock.wallMs())
  for (const { address } of machines) {
    network.block(old.address, address)
    network.block(address, old.address)
  }
  await world.put(KEY, 'newer', {}, third.node)
}

/** Returns a client with its clock and its links, so that a test can bypass its router. */
async function startClient(host = CLIENT_HOST) {
  const identify = vi.spyOn(PeerLinks.prototype, 'identify')
  const clock = new MachineClock(world.cluster.clock, world.cluster.clock.now())
  // A pause stops only the timers, so that the client can still send and receive.
  vi.spyOn(clock, 'defer').mockImplementation((callback) => world.cluster.clock.defer(callback))
  const client = await world.settle(connect(world.cluster, host, undefined, clock))
  const links = identify.mock.contexts.at(-1) as PeerLinks
  await world.until(() => world.cluster.machines.every((machine) => links.isUp(idOf(machine))))
  const ask = (to: SimulatedNode, request: RangeRequest) =>
    new Promise<RangeReply | undefined>((resolve) => expect(links.sendRequest(idOf(to), request, resolve)).toBe(true))
  return { client, clock, links, ask }
}

/** Collects the kinds of the requests that the machine serves from now on. */
function recordServed(links: PeerLinks, machine: SimulatedNode): Set<string> {
  const served = new Set<string>()
  const send = links.sendRequest.bind(links)
  vi.spyOn(links, 'sendRequest').mockImplementation((to, request, onReply) =>
    send(to, request, (reply) => {
      if (to === idOf(machine) && reply !== undefined && reply.kind !== 'refused') served.add(request.kind)
      onReply(reply)
    }),
  )
  return served
}

test.each([
  ['leader', 'answer'],
  ['leader', 'are silent'],
  ['leader', 'have split the range'],
  ['oracle', 'answer'],
  ['oracle', 'are silent'],
] as const)('a client drops the replies of a deposed %s whose followers %s', async (role, followers) => {
  await start()
  const { machines, network } = world.cluster
  const old = role === 'leader' ? leader : oracle
  const { client, clock, links } = await startClient()
  const readAll = async (at: Version) => {
    const [newest, atSnapshot, page] = await Promise.all([
      get(client, STORED_KEY, world.deadlineMs),
      client.router.getAt(STORED_KEY, at, world.deadlineMs),
      client.router.scan({ ...SCAN, at }, world.deadlineMs),
    ])
    return [newest, seenOf(atSnapshot), seenOf(page.entries[0])].map(({ value }) => value)
  }
  for (let i = 0; i < 3; i++) await world.settle(openSnapshot(client).then(readAll))

  // The client's own timers would find the new leader before the test reads.
  clock.pause()
  await depose(old)
  if (followers === 'have split the range') await world.operate({ kind: 'split', rangeId, key: STORED_KEY })
  await world.put(KEY, 'newest', {}, third.node)
  const at = role === 'leader' ? await world.settle(openSnapshot(client)) : 0
  const others = machines.filter((machine) => machine !== old)
  if (followers === 'are silent') for (const { address } of others) network.block(address, CLIENT_HOST)

  const served = recordServed(links, old)
  const reads = role === 'leader' ? readAll(at) : openSnapshot(client).then(readAll)
  await world.pass(2)
  expect([...served].sort()).toEqual(role === 'leader' ? ['gets', 'read', 'scan'] : ['timestamps'])
  clock.resume()
  await world.pass(100)
  for (const { address } of others) network.unblock(address, CLIENT_HOST)
  expect(await world.settle(reads)).toEqual(['newest', 'newest', 'newest'])
})

describe('with logins', () => {
  /** Virtual sockets carry no tokens, so this logs every client in as a user who may only read. */
  async function startWithLogins(): Promise<void> {
    const startNode = CordilleraNode.start.bind(CordilleraNode)
    const hash = 'a'.repeat(64)
    vi.spyOn(CordilleraNode, 'start').mockImplementation((config, platform, Health) => {
      const authenticator = new Authenticator({ clock: platform.clock, logger: silentLogger, hashToken: () => hash })
      platform.transport.loginOf = () =>
        new Login(authenticator, { address: CLIENT_HOST, authorization: 'Bearer t', certificate: undefined })
      return startNode(config, { ...platform, authenticator }, Health)
    })
    await start()
    const { access } = world.node
    await world.settle(access.change({ action: 'grant', role: 'r', access: 'read', keyspace: 'default', prefix: '' }))
    await world.settle(access.change({ action: 'set-user', user: 'u', roles: ['r'] }))
    await world.settle(
      access.change({ action: 'create-token', user: 'u', token: { hash, createdMs: 0, expiresMs: null } }),
    )
  }

  /** Requests for `leader` and `oracle`. A liar names a follower's term, and never checks it. */
  function requestsOf(caller: 'liar' | 'honest', at: Version): Record<'leader' | 'oracle', RangeRequest[]> {
    const termOf = (machine: SimulatedNode, id: number) =>
      caller === 'liar'
        ? { replicaId: replicaOn(third, id).replicaId, term: replicaOn(machine, id).core.term }
        : { replicaId: 0, term: 0 }
    const senderReplica = termOf(leader, rangeId)
    const epochVersion = replicaOn(leader, rangeId).descriptor.epoch.version
    const reading = { rangeId, epochVersion, at, byFollower: false, senderReplica }
    const report = { nodeId: idOf(third), count: 1, oldestSnapshot: at, hasSnapshots: false }
    return {
      leader: [
        { kind: 'gets', rangeId, rangeIds: [rangeId], keys: [STORED_KEY], senderReplicas: [senderReplica] },
        { kind: 'read', keys: [STORED_KEY], ...reading },
        { kind: 'scan', ...SCAN, ...reading },
      ],
      oracle: [{ kind: 'timestamps', rangeId: SYSTEM_RANGE_ID, ...report, ...termOf(oracle, SYSTEM_RANGE_ID) }],
    }
  }

  test.each(['leader', 'oracle'] as const)('a false term confirms a deposed %s only for the liar', async (role) => {
    await startWithLogins()
    const old = role === 'leader' ? leader : oracle
    const [liar, honest] = [await startClient('liar:1'), await startClient()]
    await world.settle(openSnapshot(honest.client))
    // The stopped node sends no pings, so the clients would close their links to it.
    for (const { clock } of [liar, honest]) clock.pause()
    await depose(old)
    const at = await world.settle(openSnapshot(third.node!))
    const onReply = vi.fn()
    // The honest requests arrive before, together with, and after the lies.
    for (let i = 0; i < 3; i++) {
      for (const request of requestsOf('honest', at)[role]) void honest.ask(old, request).then(onReply)
      void (role === 'leader' ? get(old.node!, STORED_KEY, world.deadlineMs) : openSnapshot(old.node!)).then(onReply)
      const lies = await world.settle(Promise.all(requestsOf('liar', at)[role].map((one) => liar.ask(old, one))))
      expect(lies.map((reply) => reply?.kind)).toEqual(
        role === 'leader' ? ['values', 'values', 'scanned'] : ['timestamps'],
      )
    }
    await world.pass(100)
    expect(onReply).not.toHaveBeenCalled()
  })

  test('a snapshot from the future moves no version, safe point or watch', async () => {
    await startWithLogins()
    const [liar, { client }] = [await startClient('liar:1'), await startClient()]
    const watcher = await world.watch({}, client)
    const held = await world.settle(openSnapshot(client))
    const inMs = (ms: number) => Math.ceil(world.cluster.clock.wallMs() + ms) * TIMESTAMPS_PER_MS
    const future = [inMs(3_600_000), Number.MAX_SAFE_INTEGER - 1, Number.MAX_SAFE_INTEGER]
    for (const [i, at] of future.entries()) {
      const requests = requestsOf('liar', at)
      const forFollower = requests.leader.map((request) => ({ ...request, byFollower: true }))
      for (const request of requests.leader)
        expect((await world.settle(liar.ask(leader, request)))?.kind).toMatch(/values|scanned/)
      for (const request of forFollower) await world.settle(liar.ask(third, request))
      await world.settle(liar.ask(oracle, requests.oracle[0]!))
      const versionMax = inMs(500)
      expect(await world.put(KEY, String(i), {}, world.cluster.nodes()[i])).toBeLessThan(versionMax)
      await world.pass(1_000)
    }
    expect(seenOf(await world.settle(client.router.getAt(STORED_KEY, held, world.deadlineMs))).value).toBe('old')
    expect(await world.synced(watcher)).toEqual(['put z=0', 'put z=1', 'put z=2'])
    expect(watcher.items.at(-1)!.version).toBeLessThan(inMs(500))
  })

  test('only a valid login may ask for terms', async () => {
    await startWithLogins()
    const { ask } = await startClient()
    const askTerms = () => world.settle(ask(third, { kind: 'terms', rangeId, rangeIds: [rangeId] }))
    expect(await askTerms()).toMatchObject({ peers: [{ term: replicaOn(leader, rangeId).core.term }] })
    await world.settle(world.node.access.change({ action: 'remove-user', user: 'u' }))
    expect(await askTerms()).toMatchObject({ kind: 'refused', reason: 'unauthenticated' })
  })
})
