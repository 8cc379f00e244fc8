import { CLIENT_IDS_FROM, MemoryBudget, NO_BYTES, SeededRandom, silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { Authenticator, Login } from '@cordillera/ranges'
import { ClientMemoryBudget, RpcEndpoint } from '@cordillera/rpc'
import { expect, it, vi } from 'vitest'
import { type ChangePage, itemsOf, type PageRequest } from '../messages/change-page.js'
import { ChunkedReplies } from '../messages/chunked-replies.js'
import { CALLER_EXPIRY_MS, PAYLOAD_CHUNK, WATCH } from '../messages/watch-rpcs.js'
import type { WatchContext } from '../watch-context.js'
import { ClientWatchServer } from './client-watch-server.js'
import { RemoteChangeFeed } from './remote-change-feed.js'

const PAGE: ChangePage = { items: itemsOf([{ type: 'del', key: 'k\0!a!1', version: 2, value: NO_BYTES }]), through: 2 }
const DENIED = { code: 'PERMISSION_DENIED' }

/** A client that may read the sublevel `!a!`, and a node whose feed always has a page. */
function connect(bytesMax = 64 << 20, isBackedUp = () => false) {
  const clock = new ManualClock()
  const authenticator = new Authenticator({ hashToken: (token) => token, clock, logger: silentLogger })
  const grant = (prefix: string, token = 't'): void => {
    authenticator.load({
      users: [{ name: 'u', roles: ['r'], tokens: [{ hash: token, createdMs: 0, expiresMs: null }] }],
      roles: [{ name: 'r', grants: [{ access: 'read', keyspace: 'k', prefix }] }],
    })
  }
  grant('!a!')
  const login = new Login(authenticator, { address: 'a', authorization: 'Bearer t', certificate: undefined })
  const callRpc = async (_: number, name: string, body: unknown): Promise<unknown> => {
    login.requireUser()
    return rpc.onRpc(CLIENT_IDS_FROM, name, body, login)
  }
  const clientBudget = new ClientMemoryBudget(clock, new MemoryBudget(clock, bytesMax))
  clientBudget.open(CLIENT_IDS_FROM, 'u', () => {})
  const links = { callRpc, clientBudget, isUp: () => true, isBackedUp, protocolFor: () => 1 }
  const rpc = new RpcEndpoint(1, links)
  const random = new SeededRandom(1)
  const context = {
    rpc,
    clock,
    links,
    random,
    logger: silentLogger,
  } as unknown as WatchContext
  const feed = { read: vi.fn(async (_: PageRequest) => PAGE) }
  const replies = new ChunkedReplies(context)
  const watches = new ClientWatchServer(context, feed, replies)
  const remote = new RemoteChangeFeed({
    rpc: new RpcEndpoint(CLIENT_IDS_FROM, links),
    clock,
    nodes: () => [1],
    isBackedUp,
  })
  const read = (end = 'k\0!a"', start = 'k\0!a!') =>
    clock.run(remote.read({ spans: [{ start, end }], values: true, since: 1, wanted: 0 }))
  const whileReading = (act: () => void) =>
    feed.read.mockImplementationOnce(async () => {
      act()
      return PAGE
    })
  /** The client waits after a failed call. */
  const pause = () => clock.run(sleep(clock, 200))
  return { rpc, clock, clientBudget, replies, remote, watches, pause, grant, login, feed, read, whileReading }
}

it('reads nothing beyond the grants, and no system keys', async () => {
  const { feed, read, pause } = connect()
  await expect(read('k\0z')).rejects.toMatchObject(DENIED)
  await expect(read('\x01', '')).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  await pause()
  expect(await read('k\0!a"\0')).toEqual(PAGE)
  expect(feed.read.mock.calls).toMatchObject([[{ spans: [{ end: 'k\0!a"' }] }]])
})

it('delivers nothing if the grant ends while the client waits', async () => {
  const { grant, read, whileReading } = connect()
  whileReading(() => grant('other'))
  await expect(read()).rejects.toMatchObject(DENIED)
})

it('delivers nothing if the token ends, but lets the client log in again', async () => {
  const { grant, login, pause, read, whileReading } = connect()
  whileReading(() => grant('!a!', 'new'))
  expect(await read()).toEqual({ items: [], through: 0 })
  await expect(read()).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
  login.replaceToken('new')
  await pause()
  expect(await read()).toEqual(PAGE)
})

const REQUEST = { spans: [{ start: 'k\0!a!', end: 'k\0!a"' }], values: true, since: 1, wanted: 0 }

it('lets 5,000 watches take turns if the quota of their user has no room for all', async () => {
  const { clock, clientBudget, feed, remote } = connect(4 << 20)
  let peakBytes = 0
  feed.read.mockImplementation(async () => {
    peakBytes = Math.max(peakBytes, clientBudget.pool.node.bytes)
    await sleep(clock, 1_000)
    return PAGE
  })
  const pages = await clock.run(Promise.all(Array.from({ length: 5_000 }, () => remote.read(REQUEST))))
  expect(pages.filter(({ items }) => items.length === 1)).toHaveLength(5_000)
  expect(peakBytes).toBeGreaterThan(1 << 20)
  expect(peakBytes).toBeLessThanOrEqual(2 << 20)
  expect(clientBudget.pool.node.bytes).toBe(0)
})

it('charges running reads and unsent pages, and releases both after the client has gone', async () => {
  const { rpc, clock, clientBudget, feed, login, watches } = connect()
  for (const ms of [1, 10, 2 * CALLER_EXPIRY_MS]) feed.read.mockReturnValueOnce(sleep(clock, ms).then(() => PAGE))
  const reads = [1, 2, 3].map((id) => ({ id, ...REQUEST }))
  await clock.run(rpc.onRpc(CLIENT_IDS_FROM, WATCH.name, { session: 1, reads }, login))
  const twoReads = clientBudget.pool.node.bytes
  await clock.run(sleep(clock, CALLER_EXPIRY_MS))
  expect(clientBudget.pool.node.bytes).toBeGreaterThan(twoReads)
  watches.onSecond()
  expect(clientBudget.pool.node.bytes).toBe(twoReads / 2)
  await clock.run(sleep(clock, 2 * CALLER_EXPIRY_MS))
  expect(clientBudget.pool.node.bytes).toBe(0)
})

it('keeps room for the large payloads of nodes and other users, and sends each chunk once', async () => {
  const { rpc, clientBudget, login, replies } = connect(14 << 20)
  const [first, second, other] = [CLIENT_IDS_FROM, CLIENT_IDS_FROM + 1, CLIENT_IDS_FROM + 2]
  clientBudget.open(second, 'u', () => {})
  clientBudget.open(other, 'other', () => {})
  const lists = [[{ type: 'put', key: 'k\0a', version: 2, value: new Uint8Array(5 << 20) }]] as const
  const { ticket, bytes } = replies.pack(lists, first)
  expect(() => replies.pack(lists, second)).toThrow(expect.objectContaining({ code: 'OVERLOADED' }))
  const smaller = [[{ ...lists[0][0], value: new Uint8Array(3 << 20) }]]
  for (const to of [2, other]) expect(replies.pack(smaller, to).ticket).toBeGreaterThan(0)
  const chunk = async () => rpc.onRpc(first, PAYLOAD_CHUNK.name, { ticket, offset: bytes.length }, login)
  await chunk()
  await expect(chunk()).rejects.toMatchObject({ code: 'NOT_FOUND' })
})

it('drops a payload that is never fetched, even if its link stays busy', () => {
  const { clock, replies } = connect(4 << 20, () => true)
  const pack = () => replies.pack([[{ type: 'put', key: 'k\0a', version: 2, value: new Uint8Array(5 << 20) }]], 2)
  pack()
  clock.advance(60_000)
  replies.onSecond()
  expect(pack).toThrow(expect.objectContaining({ code: 'OVERLOADED' }))
  clock.advance(300_000)
  replies.onSecond()
  expect(pack).not.toThrow()
})

it('gives up a read that the node has lost, even if its link stays busy', async () => {
  const { clock, feed, remote, watches } = connect(undefined, () => true)
  feed.read.mockReturnValueOnce(new Promise(() => {}))
  const onEnded = vi.fn()
  void remote.read(REQUEST).then(onEnded)
  for (let seconds = 0; seconds < 360; seconds++) {
    if (seconds === 60) expect(onEnded).not.toHaveBeenCalled()
    await clock.run(sleep(clock, 1_000))
    watches.onSecond()
  }
  expect(onEnded).toHaveBeenCalled()
})
