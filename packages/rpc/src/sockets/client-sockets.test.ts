import { CLIENT_IDS_FROM } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { Login } from '@cordillera/ranges'
import { afterEach, describe, expect, it } from 'vitest'
import { ClientMemoryBudget } from '../client-memory-budget.js'
import { CLIENT_FRAME_BYTES_MAX } from '../codec/record.js'
import { ClientSockets } from './client-sockets.js'
import type { SocketDeps } from './options.js'
import { until } from './testing/real-clock.js'
import { frameOf, RecordingTransport, textOf } from './testing/recording-transport.js'

const CLIENT = CLIENT_IDS_FROM + 12_345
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

describe('a client', () => {
  it('exchanges frames, reconnects, and is forgotten when it closes', async () => {
    const [node, client] = [await member(1), await member(CLIENT)]
    client.knows(node)
    await until(() => node.up.has(CLIENT) && client.up.has(1), 'they are connected')
    expect(client.transport.send(1, frameOf('to the node'))).toBe(true)
    expect(node.transport.send(CLIENT, frameOf('to the client'))).toBe(true)
    await until(() => node.frames.length + client.frames.length === 2, 'both frames arrive')
    expect([node, client].map(({ frames }) => textOf(frames[0]!))).toEqual(['to the node', 'to the client'])

    node.transport.disconnect(CLIENT, 'a reason')
    await until(() => client.events.length === 3, 'the client reconnects')
    expect(client.events).toEqual(['up 1/1', 'down 1', 'up 1/1'])
    const lost = client.lines.find(({ event }) => event === 'peer-connection-lost')
    expect(lost?.fields.error).toBe('refused: a reason')
    await until(() => node.up.has(CLIENT), 'the node knows')
    await client.transport.close()
    await until(() => !node.up.has(CLIENT), 'the node has noticed')
    expect(node.transport.send(CLIENT, frameOf('to nobody'))).toBe(false)
  })

  it('is refused above the client limit', async () => {
    const full = await member(1, { limits: { clientsMax: 0 } })
    const client = await member(CLIENT)
    client.knows(full)
    await until(() => client.warned('handshake-refused').length > 0, 'the node refuses')
    expect(client.warned('handshake-refused')[0]).toMatchObject({ reason: 'overloaded' })
    expect(client.events).toEqual([])
  })

  it('finds a slot after other users have taken all they can', () => {
    const sockets = new ClientSockets(
      { limits: { clientsMax: 60 } } as SocketDeps,
      new ClientMemoryBudget(new ManualClock()),
    )
    const relaysOf = (user: string): number =>
      Array.from({ length: 30 }).filter(() => sockets.tryAddRelay({ user } as Login, () => () => {})).length
    expect(['first', 'second', 'third'].map(relaysOf)).toEqual([20, 7, 2])
  })

  it('has a lower frame size limit than a node', async () => {
    const [node, other, client] = [await member(1), await member(2), await member(CLIENT)]
    client.knows(node)
    other.knows(node)
    await until(() => client.up.has(1) && other.up.has(1), 'they are connected')
    const frame = (): Buffer => Buffer.alloc(CLIENT_FRAME_BYTES_MAX + 1)
    client.transport.send(1, frame())
    other.transport.send(1, frame())
    await until(() => client.events.includes('down 1') && node.frames.length === 1, 'one of them arrives')
    expect(other.events).toEqual(['up 1/1'])
  })
})
