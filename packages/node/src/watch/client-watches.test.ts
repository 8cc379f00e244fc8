import { CLIENT_IDS_FROM, ManualClock, NO_BYTES, SeededRandom, silentLogger, sleep } from '@cordillera/base'
import { Authenticator, Login } from '@cordillera/ranges'
import { Calls } from '@cordillera/rpc'
import { expect, it, vi } from 'vitest'
import { ClientWatches } from './client-watches.js'
import { itemsOf, type Page, type PageRequest } from './page.js'
import { Parcels } from './parcels.js'
import { RemoteFeed } from './remote-feed.js'
import type { WatchContext } from './watch-context.js'

const PAGE: Page = { items: itemsOf([{ type: 'del', key: 'k\0!a!1', version: 2, value: NO_BYTES }]), through: 2 }
const DENIED = { code: 'PERMISSION_DENIED' }

/** A client that may read the sublevel `!a!`, and a node whose feed always has a page. */
function connect() {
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
  const ask = async (_: number, name: string, body: unknown): Promise<unknown> => {
    login.requireUser()
    return calls.onAsk(CLIENT_IDS_FROM, name, body, login)
  }
  const links = { ask, isUp: () => true, protocolFor: () => 1 }
  const calls = new Calls(1, links)
  const context = { calls, clock, links, random: new SeededRandom(1), logger: silentLogger } as unknown as WatchContext
  const feed = { read: vi.fn(async (_: PageRequest) => PAGE) }
  new ClientWatches(context, feed, new Parcels(context))
  const remote = new RemoteFeed({ calls: new Calls(CLIENT_IDS_FROM, links), clock, nodes: () => [1] })
  const read = (end = 'k\0!a"', start = 'k\0!a!') =>
    clock.run(remote.read({ spans: [{ start, end }], values: true, since: 1, wanted: 0 }))
  const whileReading = (act: () => void) =>
    feed.read.mockImplementationOnce(async () => {
      act()
      return PAGE
    })
  /** The client waits after a failed call. */
  const pause = () => clock.run(sleep(clock, 200))
  return { pause, grant, login, feed, read, whileReading }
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
