import { Buffer } from 'node:buffer'
import { Deferred } from '@cordillera/base'
import { expiryOf, keyspacePrefix, locksPrefix } from '@cordillera/ranges'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { RawConnection, serveFake, type TestServer } from './testing/http-client.js'

const PREFIX = keyspacePrefix('default')
/** More than the buffers of the kernel hold. */
const LARGE = 24 << 20
const PAGES = 1_000
const value = Buffer.alloc(100_000, 'v')
const until = (condition: () => unknown) => vi.waitUntil(condition, { interval: 2, timeout: 20_000 })

let served: TestServer
beforeEach(async () => {
  served = await serveFake()
})
afterEach(() => served.close())

const get = (path: string) =>
  new RawConnection(served.port).write(`GET ${path} HTTP/1.1\r\nHost: a\r\nAccept: application/x-ndjson\r\n\r\n`)

describe.each(['destroy', 'reset'] as const)('when the client leaves by %s', (way) => {
  async function leaveAfterHead(path: string): Promise<void> {
    const connection = await get(path).until(({ received }) => received !== '')
    expect(connection.statuses).toEqual([200])
    connection[way]()
  }

  it('a streamed scan stops reading', async () => {
    for (let i = 0; i < PAGES; i++) served.node.data.set(PREFIX + i, { version: 1, value })
    await leaveAfterHead('/v1/kv?limit=1')
    await until(() => served.budget.bytes === 0)
    expect(served.node.deadlines.length * value.length).toBeLessThan(LARGE)
  })

  it('a busy watch stops reading', async () => {
    const close = vi.fn()
    let version = 0
    const events = [{ type: 'put' as const, key: `${PREFIX}a`, value }]
    const next = async () => (++version < PAGES ? [{ version, events }] : undefined)
    served.node.openWatch = () => ({ started: Promise.resolve(0), next, close })
    await leaveAfterHead('/v1/watch')
    await until(() => close.mock.calls.length > 0)
    expect(version * value.length).toBeLessThan(LARGE)
  })

  it('a large value gives its memory back', async () => {
    served.node.data.set(`${PREFIX}a`, { version: 1, value: Buffer.alloc(LARGE) })
    await leaveAfterHead('/v1/kv/a')
    await until(() => served.budget.bytes === 0)
  })
})

// After a FIN, the wait goes on, because the client may have closed only its sending side.
it('a wait for a lock ends when its client resets the connection', async () => {
  const holder = {
    version: 1,
    value: Buffer.from('{"ttlMs":15000,"ticket":0,"broken":false}\n'),
    expiresAt: expiryOf(1, 15_000),
  }
  served.node.data.set(`${locksPrefix('default')}a\0holder`, holder)
  const closed = new Deferred()
  const next = vi.fn(() => closed.promise.then(() => undefined))
  const close = vi.fn(() => closed.resolve())
  served.node.openWatch = () => ({ started: Promise.resolve(1), next, close })
  const connection = get('/v1/locks?name=a&not=1&waitMs=60000')
  await until(() => next.mock.calls.length > 0)
  connection.reset()
  await until(() => close.mock.calls.length > 0)
})
