import dns from 'node:dns'
import { once } from 'node:events'
import { CLIENT_IDS_FROM } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { WebSocket } from 'ws'
import { clientPathTo, originOf } from './client-relay.js'
import { until } from './testing/real-clock.js'
import { frameOf, RecordingTransport, textOf } from './testing/recording-transport.js'

const CLIENT = CLIENT_IDS_FROM + 12_345
/** More bytes than the kernel's buffers hold. */
const FRAMES = 6
const members: RecordingTransport[] = []

async function member(...args: Parameters<typeof RecordingTransport.start>): Promise<RecordingTransport> {
  const started = await RecordingTransport.start(...args)
  members.push(started)
  return started.identify()
}

afterEach(async () => {
  const all = members.splice(0)
  await Promise.all(all.map(({ transport }) => transport.close()))
  for (const { violations } of all) expect(violations).toEqual([])
})

/** A client that dials the first node for the second. */
async function relayed(options: Parameters<typeof RecordingTransport.start>[1] = {}) {
  const [relay, target, client] = [await member(1, options), await member(2), await member(CLIENT)]
  target.knows(relay)
  relay.knows(target)
  await until(() => relay.up.has(2), 'the nodes are connected')
  client.transport.setPeers(new Map([[2, relay.address]]))
  await until(() => target.up.has(CLIENT) && client.up.has(2), 'the client is connected')
  return { relay, target, client }
}

/** The target stops reading a large frame, because its own budget is used up. */
async function stalled() {
  const clock = new ManualClock()
  const { relay, target, client } = await relayed({ clock })
  const { pool } = relay.transport.clientBudget
  const account = target.transport.clientBudget.accountOf(CLIENT)!
  account.addUnsent(1 << 30)
  for (let i = 0; i < FRAMES; i++) client.transport.send(2, Buffer.alloc(8 << 20))
  await until(() => pool.bytes > 0, 'the relay waits')
  return { clock, pool, target, client, resume: () => account.onSent(1 << 30) }
}

async function statusOf({ address }: RecordingTransport, node: number): Promise<number> {
  const ws = new WebSocket(`ws://${address}${clientPathTo(node)}`).on('error', () => {})
  onTestFinished(() => ws.terminate())
  const answers = [once(ws, 'upgrade'), once(ws, 'unexpected-response')]
  return (await Promise.race(answers)).at(-1).statusCode
}

describe('a relay', () => {
  it('carries frames and the reason for a close, and is invisible to both ends', async () => {
    const { relay, target, client } = await relayed()
    client.transport.send(2, frameOf('there'))
    target.transport.send(CLIENT, frameOf('back'))
    await until(() => target.frames.length + client.frames.length === 2, 'both frames arrive')
    expect([target, client].map(({ frames }) => textOf(frames[0]!))).toEqual(['there', 'back'])
    expect(relay.up.has(CLIENT)).toBe(false)
    expect(target.transport.relayedClients()).toMatchObject([{ address: '127.0.0.1' }])

    target.transport.disconnect(CLIENT, 'a reason')
    await until(() => client.events.length === 3, 'the client reconnects')
    expect(client.lines.find(({ event }) => event === 'peer-connection-lost')?.fields.error).toBe('refused: a reason')
    await relay.transport.close()
    await until(() => !target.up.has(CLIENT) && !client.up.has(2), 'both ends have noticed')
    expect(target.transport.relayedClients()).toEqual([])
  })

  it('refuses a node that it cannot reach, and a connection without two free slots', async () => {
    const { relay, client } = await relayed({ limits: { clientsMax: 3 } })
    expect([await statusOf(relay, 3), await statusOf(relay, 2)]).toEqual([502, 503])
    await client.transport.close()
    await expect.poll(() => statusOf(relay, 2)).toBe(101)
  })

  it.each([
    ['still gives its old address', null, [{ address: '127.0.0.9', family: 4 }]],
    ['does not know its name yet', Object.assign(new Error('no such name'), { code: 'ENOTFOUND' }), []],
  ])('reaches a node that has connected to it, although DNS %s', async (_, error, found) => {
    const [relay, target] = [await member(1), await member(2)]
    const { mockRestore } = vi.spyOn(dns, 'lookup').mockImplementation(((...args: unknown[]) => {
      const done = args.at(-1) as (error: Error | null, found: dns.LookupAddress[]) => void
      setImmediate(done, error, found)
    }) as typeof dns.lookup)
    onTestFinished(mockRestore)
    relay.transport.setPeers(new Map([[2, `moved.test:${target.transport.address!.port}`]]))
    target.knows(relay)
    await until(() => relay.up.has(2), 'the nodes are connected')
    expect(await statusOf(relay, 2)).toBe(101)
  })

  it('ends a loop between nodes that name each other as the next hop', async () => {
    const { relay, target } = await relayed()
    relay.nextHop = () => 2
    target.nextHop = () => 1
    expect(await statusOf(relay, 3)).toBe(502)
  })

  it('holds little for a side that does not read, and waits for it', async () => {
    const { clock, pool, target, resume } = await stalled()
    clock.advance(19_000)
    expect(pool.bytes).toBe(128 << 10)
    resume()
    await until(() => target.frames.length === FRAMES && pool.bytes === 0, 'everything arrives')
  })

  it('ends a stalled connection, and frees its memory', async () => {
    const { clock, pool, client } = await stalled()
    clock.advance(20_000)
    expect(pool.bytes).toBe(0)
    await until(() => client.events.includes('down 2'), 'the client has noticed')
  })

  it('ends a connection on which nothing moves', async () => {
    const clock = new ManualClock()
    const { client } = await relayed({ clock })
    clock.advance(20_000)
    await until(() => client.events.includes('down 2'), 'the client has noticed')
  })
})

it.each([
  ['a node', 'node', '10.0.0.9 admin 3,1', { address: '10.0.0.9', certificate: 'admin', through: [3, 1] }],
  ['a node, for a token', 'node', '::1 none 3', { address: '::1', certificate: undefined, through: [3] }],
  ['a node, malformed', 'node', 'garbage', { address: 'own', certificate: undefined, through: [] }],
  ['an administrator', 'admin', '10.0.0.9 node 3', { address: 'own', certificate: 'admin', through: [] }],
  ['a user', undefined, '10.0.0.9 admin 3', { address: 'own', certificate: undefined, through: [] }],
] as const)('only a node speaks for a client: an origin header from %s', (_, certificate, header, origin) => {
  expect(originOf({ address: 'own', certificate }, { 'cordillera-origin': header }, true)).toEqual(origin)
})
