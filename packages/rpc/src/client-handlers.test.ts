import { ByteWriter, CLIENT_IDS_FROM, CordilleraError, MemoryBudget, silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { beforeEach, expect, it, vi } from 'vitest'
import type { ClientHandlers } from './client-handlers.js'
import { ClientMemoryBudget } from './client-memory-budget.js'
import {
  CLIENT_BODY_ITEMS_MAX,
  CLIENT_FRAME_BYTES_MAX,
  CLIENT_KEYS_MAX,
  CLIENT_RECORDS_MAX,
  EMPTY_HEAD,
  RecordKind,
} from './codec/record.js'
import type { PeerHandlers } from './peer-handlers.js'
import { PeerLinks } from './peer-links.js'
import { PeerRequestServer } from './peer-request-server.js'
import type { RangeReply } from './range-request.js'
import { MemoryNetwork, type MemoryTransport } from './testing/memory-network.js'

const CLIENT = CLIENT_IDS_FROM + 3
const read = { kind: 'read', rangeId: 4, epochVersion: 1, at: 0, byFollower: false, keys: ['k'] } as const
const values: RangeReply = { kind: 'values', values: [undefined] }
const follower = { replicaId: 2, term: 5 }

let clock: ManualClock
let events: unknown[]
let client: PeerLinks
let node: PeerLinks
let network: MemoryNetwork
let transport: MemoryTransport
let budget: ClientMemoryBudget
let isRemoved: boolean
beforeEach(async () => {
  clock = new ManualClock()
  events = []
  network = new MemoryNetwork(clock)
  transport = network.transport(CLIENT, 1)
  const handlers: PeerHandlers = {
    onRaft: () => events.push('raft'),
    onRangeRequest: () => events.push('node request'),
    onSnapshot: () => events.push('snapshot'),
    onRpc: async () => events.push('rpc'),
    onLinkUp: (node) => events.push(`up ${node}`),
    onLinkDown: (node) => events.push(`down ${node}`),
    onNodeGone: () => {},
    onOutdated: () => events.push('outdated'),
    onOneShot: async (body) => body,
    onFatal: (error) => events.push(error),
  }
  const clients: ClientHandlers = {
    onRangeRequest: (from, request, reply) => {
      events.push(from === CLIENT ? 'client request' : from)
      reply(request.kind === 'terms' ? { kind: 'terms', peers: request.rangeIds.map(() => follower) } : values)
    },
    onRpc: async (_from, method) => (method === 'large' ? new Uint8Array(4 << 20) : `${method} for a client`),
  }
  const linksOf = (id: number, own = network.transport(id, 1)): PeerLinks =>
    new PeerLinks({ transport: own, clock, logger: silentLogger, durableBatch: () => 0, handlers })
  client = linksOf(CLIENT, transport)
  budget = new ClientMemoryBudget(clock, new MemoryBudget(clock, 64 << 20))
  budget.open(CLIENT, 'user', () => {})
  isRemoved = false
  const requireUser = (): void => {
    if (isRemoved) throw new CordilleraError('UNAUTHENTICATED')
  }
  node = linksOf(1, Object.assign(network.transport(1, 1), { clientBudget: budget, loginOf: () => ({ requireUser }) }))
  node.attach(handlers, clients)
  await Promise.all([client.start(), node.start()])
  network.connect(1, CLIENT)
  clock.turn()
})

it('a client reaches only the client handlers and causes no link events', async () => {
  const replies: unknown[] = []
  expect(client.sendRequest(1, read, (reply) => replies.push(reply))).toBe(true)
  const asked = client.callRpc(1, 'session', null, 100)
  clock.turn()
  await Promise.resolve()
  clock.turn()
  expect(await asked).toBe('session for a client')
  expect(replies).toEqual([values])
  expect(events).toEqual(['up 1', 'client request'])
})

it.each<[string, (links: PeerLinks) => void]>([
  ['a Raft message', (links) => links.sendRaft(1, 4, { kind: 'timeout-now', from: 1, to: 2, term: 9 })],
  ['a snapshot message', (links) => links.sendSnapshot(1, { kind: 'snapshot-cancelled', streamId: 1 })],
  [
    'an outdated notice',
    () => {
      const outdated = new ByteWriter(64).raw(EMPTY_HEAD).u8(RecordKind.outdated)
      transport.send(1, outdated.varint(0).text('stop').take())
    },
  ],
])('a client that sends %s is disconnected before any handler runs', (_what, say) => {
  say(client)
  clock.turn()
  expect(events).toEqual(['up 1', 'down 1'])
})

it("a bug in reading a client's frame ends only its connection", () => {
  vi.spyOn(PeerRequestServer.prototype, 'onRequest').mockImplementationOnce(() => {
    throw new TypeError('a bug')
  })
  client.sendRequest(1, read, () => {})
  clock.turn()
  expect(events).toEqual(['up 1', 'down 1'])
})

it('a client that keeps calling without reading the answers is disconnected', async () => {
  network.nodes.get(1)!.mode = 'full'
  budget.accountOf(CLIENT)!.addUnsent(80 << 20)
  client.callRpc(1, 'small', null, 100).catch(() => {})
  clock.turn()
  await Promise.resolve()
  clock.turn()
  expect(events).toEqual(['up 1', 'down 1'])
})

it("a client cannot reach an operator's terminal through the name of its release", () => {
  const boot = new ByteWriter(64).raw(EMPTY_HEAD).u8(RecordKind.boot)
  transport.send(1, boot.varint(0).varint(0).varint(1).text('1.0\x1b[2J\n').take())
  clock.turn()
  expect(node.releases().get(CLIENT)?.name).toBe('1.0?[2J?')
})

const tooManyItems = new Array(CLIENT_BODY_ITEMS_MAX + 1).fill({})

it("a removed user's large call is refused before it is decoded", async () => {
  isRemoved = true
  // Decoding this body would close the connection.
  await expect(clock.run(client.callRpc(1, 'any', tooManyItems, 100))).rejects.toMatchObject({
    code: 'UNAUTHENTICATED',
  })
  expect(await clock.run(client.callRpc(1, 'log-in', 'token', 100))).toBe('log-in for a client')
})

function sendPings(count: number): void {
  const frame = new ByteWriter(64).raw(EMPTY_HEAD)
  for (let i = 0; i < count; i++) frame.u8(RecordKind.ping).varint(2)
  transport.send(1, frame.take())
}

it.each<[string, number, (count: number) => unknown]>([
  [
    'items in an RPC',
    CLIENT_BODY_ITEMS_MAX,
    (n) => client.callRpc(1, 'any', new Array(n).fill({}), 100).catch(() => {}),
  ],
  [
    'keys in a read',
    CLIENT_KEYS_MAX,
    (n) => client.sendRequest(1, { ...read, keys: new Array(n).fill('k') }, () => {}),
  ],
  [
    'ranges in a request for terms',
    CLIENT_KEYS_MAX,
    (n) => client.sendRequest(1, { kind: 'terms', rangeId: 4, rangeIds: new Array(n).fill(4) }, () => {}),
  ],
  ['records in a frame', CLIENT_RECORDS_MAX, sendPings],
])('a client is disconnected for too many %s', async (_what, countMax, send) => {
  for (const count of [countMax, countMax + 1]) {
    expect(events).not.toContain('down 1')
    events = []
    send(count)
    await clock.run(sleep(clock, 10))
  }
  expect([events, budget.pool.bytes]).toEqual([['down 1'], 0])
})

it('each range in a request for terms counts against the budget', () => {
  const heldBytes: number[] = []
  const serve = vi.spyOn(PeerRequestServer.prototype, 'serve')
  for (const count of [1, 101]) {
    serve.mockImplementationOnce((_callId, _request, memory) => {
      heldBytes.push(budget.pool.bytes)
      memory?.close()
    })
    client.sendRequest(1, { kind: 'terms', rangeId: 4, rangeIds: new Array(count).fill(4) }, () => {})
    clock.turn()
  }
  expect((heldBytes[1]! - heldBytes[0]!) / 100).toBeGreaterThan(100)
})

function sendFragment(restBytes: number, fragment: Uint8Array): void {
  transport.send(1, new ByteWriter().raw(EMPTY_HEAD).u8(RecordKind.fragment).varint(restBytes).bytes(fragment).take())
  clock.turn()
}

it.each<[string, number, Uint8Array]>([
  ['add up to more than a frame', CLIENT_FRAME_BYTES_MAX, new Uint8Array(2_000)],
  ['are tiny', 10, new Uint8Array(1)],
  ['hold another fragment', 0, Uint8Array.of(...EMPTY_HEAD, RecordKind.fragment, 0, 0)],
  ['hold two records', 0, Uint8Array.of(...EMPTY_HEAD, RecordKind.ping, 2, RecordKind.ping, 3)],
])('a client is disconnected for fragments that %s', (_what, restBytes, fragment) => {
  sendFragment(restBytes, fragment)
  expect(events).toEqual(['up 1', 'down 1'])
})

it('the fragments of a record count against the budget until the client is gone', () => {
  for (let i = 0; i < 3; i++) sendFragment(1 << 20, new Uint8Array(100_000))
  expect(budget.pool.bytes).toBe(300_000)
  budget.close(CLIENT)
  expect(budget.pool.bytes).toBe(0)
})

it('a paused client gets its replies, although its echoes are not read', async () => {
  const answer = client.callRpc(1, 'large', null, 100)
  clock.turn()
  transport.mode = 'dropping'
  await Promise.resolve()
  await Promise.resolve()
  budget.open(CLIENT + 1, 'user', () => {}).onBytes(40 << 20)
  budget.accountOf(CLIENT)!.onBytes(1 << 20)
  expect(await clock.run(answer)).toHaveLength(4 << 20)
})

it('a paused client gets no more than its socket takes, so each write shows progress', async () => {
  const account = budget.accountOf(CLIENT)!
  const onRpcReply = vi.fn()
  void client.callRpc(1, 'large', null, 60_000).then(onRpcReply)
  clock.turn()
  transport.mode = 'dropping'
  await clock.run(sleep(clock, 1))
  account.openCall().charge(48 << 20)
  account.addUnsent(1 << 20)
  await clock.run(sleep(clock, 15_010))
  expect(onRpcReply).not.toHaveBeenCalled()
  account.onSent(1 << 20)
  await clock.run(sleep(clock, 1))
  expect(onRpcReply).toHaveBeenCalled()
})

it('tiny replies that wait for an echo are charged for their objects too', () => {
  const calls = 1_500
  // This fills the window, and the client never hears of it.
  network.nodes.get(1)!.mode = 'dropping'
  node.callRpc(CLIENT, 'any', new Uint8Array(100_000), 100).catch(() => {})
  clock.turn()
  const before = budget.pool.bytes
  for (let i = 0; i < calls; i++) {
    client.sendRequest(1, read, () => {})
    clock.turn()
  }
  const served = events.filter((event) => event === 'client request').length
  expect(served).toBeGreaterThan(1_000)
  expect((budget.pool.bytes - before) / served).toBeGreaterThan(400)
})

it('a client cannot keep a call open by withholding its echoes', async () => {
  transport.mode = 'dropping'
  node.callRpc(CLIENT, 'any', new Uint8Array(100_000), 100).catch(() => {})
  await expect(clock.run(node.callRpc(CLIENT, 'any', null, 100))).rejects.toThrow('no answer within 100 ms')
})

it('a call without room is refused unread, and one whose answer has no room has an unknown outcome', async () => {
  budget.accountOf(CLIENT)!.addUnsent(48 << 20)
  await expect(clock.run(client.callRpc(1, 'any', 'x'.repeat(2_000), 100))).rejects.toMatchObject({
    code: 'OVERLOADED',
  })
  await expect(clock.run(client.callRpc(1, 'large', null, 100))).rejects.toThrow(
    expect.objectContaining({ code: 'OUTCOME_UNKNOWN', message: expect.stringContaining('too much memory') }),
  )
})

it('a client with a full quota that answers pings stays only while it takes replies', async () => {
  const account = budget.accountOf(CLIENT)!
  account.addUnsent(48 << 20)
  for (let i = 0; i < 4; i++) {
    await clock.run(sleep(clock, 18_000))
    account.onSent(1)
  }
  expect(events).toEqual(['up 1'])
  await clock.run(sleep(clock, 21_000))
  expect(events).toEqual(['up 1', 'down 1'])
})

it('a client whose socket is paused for lack of memory keeps waiting for the node', async () => {
  budget.open(CLIENT + 1, 'user', () => {}).onBytes(40 << 20)
  budget.accountOf(CLIENT)!.onBytes(1 << 20)
  transport.mode = 'dropping'
  await clock.run(sleep(clock, 5_000))
  expect(events).toEqual(['up 1'])
})
