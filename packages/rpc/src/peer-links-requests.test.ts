import { CordilleraError, InvariantViolation } from '@cordillera/base'
import { beforeEach, describe, expect, it } from 'vitest'
import type { RangeReply, RangeRequest } from './range-request.js'
import { heartbeat, LinkedPeers, read, terms, write, written } from './testing/linked-peers.js'

let net: LinkedPeers
beforeEach(() => {
  net = new LinkedPeers()
})

describe('a range request', () => {
  it('gets its own reply when replies are reordered', async () => {
    const [a, b] = await net.pair()
    const replies: unknown[] = []
    a.links.sendRequest(2, write, (reply) => replies.push(reply))
    a.links.sendRequest(2, read(1), (reply) => replies.push(reply))
    net.clock.turn()
    expect(b.requests.map(({ request }) => request.kind)).toEqual(['write', 'read'])
    b.requests[1]!.reply({ kind: 'values', values: [undefined] })
    b.requests[0]!.reply(written)
    net.clock.turn()
    expect(replies).toEqual([{ kind: 'values', values: [undefined] }, written])
  })

  it('gets undefined once if the connection is lost, and never a late reply', async () => {
    const [a, b] = await net.pair()
    const replies: unknown[] = []
    a.links.sendRequest(2, write, (reply) => replies.push(['lost', reply, a.links.isUp(2)]))
    net.clock.turn()
    net.network.cut(1, 2)
    expect(replies).toEqual([['lost', undefined, false]])
    net.network.connect(1, 2)
    net.clock.turn()
    a.links.sendRequest(2, write, (reply) => replies.push(['new', reply]))
    net.clock.turn()
    b.requests[0]!.reply({ kind: 'unknown' })
    net.clock.turn()
    expect(replies.length).toBe(1)
    b.requests[1]!.reply(written)
    net.clock.turn()
    expect(replies[1]).toEqual(['new', written])
  })

  it('can be retried from its own callback', async () => {
    const [a] = await net.pair()
    const results: boolean[] = []
    a.links.sendRequest(2, write, () => results.push(a.links.sendRequest(2, write, () => {})))
    net.network.cut(1, 2)
    expect(results).toEqual([false])
  })

  it('is refused above the count and byte limits', async () => {
    const [a, b] = await net.pair({ requestsMax: 3, requestBytesMax: 100 })
    for (let i = 0; i < 3; i++) expect(a.links.sendRequest(2, write, () => {})).toBe(true)
    expect(a.links.sendRequest(2, write, () => {})).toBe(false)
    net.clock.turn()
    for (const { reply } of b.requests) reply(written)
    net.clock.turn()
    const large = { ...write, block: Buffer.alloc(200) } as RangeRequest
    expect(a.links.sendRequest(2, large, () => {})).toBe(true)
    expect(a.links.sendRequest(2, write, () => {})).toBe(false)
  })

  it('for terms is sent although the link has no room for other requests', async () => {
    const [a] = await net.pair({ requestsMax: 1 })
    expect([write, write, terms(4)].map((request) => a.links.sendRequest(2, request, () => {}))).toEqual([
      true,
      false,
      true,
    ])
  })

  it('drops the connection if the reply does not match', async () => {
    const [a, b] = await net.pair()
    const replies: unknown[] = []
    a.links.sendRequest(2, read(2), (reply) => replies.push(reply))
    net.clock.turn()
    b.requests[0]!.reply({ kind: 'values', values: [undefined, undefined, undefined] })
    net.clock.turn()
    expect(replies).toEqual([undefined])
    expect(a.transport.disconnected).toEqual([2])
  })

  it('accepts a partial read reply, but not an empty one', async () => {
    const [a, b] = await net.pair()
    const replies: unknown[] = []
    for (let i = 0; i < 2; i++) a.links.sendRequest(2, read(2), (reply) => replies.push(reply))
    net.clock.turn()
    b.requests[0]!.reply({ kind: 'values', values: [undefined] })
    net.clock.turn()
    expect(replies).toEqual([{ kind: 'values', values: [undefined] }])
    expect(a.transport.disconnected).toEqual([])
    b.requests[1]!.reply({ kind: 'values', values: [] })
    net.clock.turn()
    expect(replies).toEqual([{ kind: 'values', values: [undefined] }, undefined])
    expect(a.transport.disconnected).toEqual([2])
  })

  it('has an unknown outcome if its handler throws, and frees its slot', async () => {
    const [a, b] = await net.pair({ requestsMax: 1 })
    b.handlers.onRangeRequest = (_from, request, reply) => {
      b.requests.push({ request, reply })
      throw new CordilleraError('CLOSED')
    }
    const replies: unknown[] = []
    for (let i = 0; i < 3; i++) {
      a.links.sendRequest(2, write, (reply) => replies.push(reply))
      net.clock.turn()
    }
    b.requests[0]!.reply(written)
    net.clock.turn()
    expect(replies).toEqual(new Array(3).fill({ kind: 'unknown' }))
  })

  it('must not be answered twice', async () => {
    const [a, b] = await net.pair()
    a.links.sendRequest(2, write, () => {})
    net.clock.turn()
    b.requests[0]!.reply(written)
    expect(() => b.requests[0]!.reply(written)).toThrow(InvariantViolation)
  })

  it('is refused if its values would overflow the send buffer', async () => {
    const [a, b] = await net.pair({ backlogBytesMax: 6 << 20 })
    const replies: (RangeReply | undefined)[] = []
    for (let i = 0; i < 3; i++) a.links.sendRequest(2, read(1), (reply) => replies.push(reply))
    net.clock.turn()
    b.transport.mode = 'full'
    const values = [{ version: 1, value: Buffer.alloc(1 << 20) }]
    for (const { reply } of b.requests) reply({ kind: 'values', values })
    b.transport.mode = 'open'
    net.clock.advance(50)
    expect(replies.map((reply) => reply?.kind)).toEqual(['refused', 'values', 'values'])
  })

  it('is neither refused nor held up by larger replies that have filled their quota', async () => {
    const [a, b] = await net.pair({ backlogBytesMax: 10 << 20 })
    const sizes = [1 << 20, 1 << 20, 1 << 20, 1 << 20, 200_000]
    const ended: string[] = []
    for (const i of sizes.keys()) a.links.sendRequest(2, read(1), (reply) => ended.push(`${i} ${reply?.kind}`))
    net.clock.turn()
    for (const [i, { reply }] of b.requests.entries())
      reply({ kind: 'values', values: [{ version: 1, value: Buffer.alloc(sizes[i]!) }] })
    net.clock.advance(50)
    expect(ended).toEqual(['3 refused', '0 values', '4 values', '1 values', '2 values'])
  })

  it('is settled by close, after which no handler runs', async () => {
    const [a] = await net.pair()
    const replies: unknown[] = []
    a.links.sendRequest(2, write, (reply) => replies.push(reply))
    await a.links.close()
    net.network.cut(1, 2)
    net.clock.advance(1_000)
    expect(replies).toEqual([undefined])
    expect(a.transport.isClosed).toBe(true)
    expect(a.events).toEqual([['up', 2, 1]])
    expect(a.links.sendRaft(2, 1, heartbeat(1))).toBe(false)
  })
})

describe('an RPC', () => {
  const settled = async (): Promise<void> => {
    for (let i = 0; i < 10; i++) {
      await undefined
      net.clock.turn()
    }
  }

  it('is answered', async () => {
    const [a] = await net.pair()
    const answer = a.links.callRpc(2, 'report', { x: [1, 'two'] }, 100)
    await settled()
    expect(await answer).toEqual({ from: 1, method: 'report', body: { x: [1, 'two'] } })
  })

  it("rejects with the peer's error code, or INTERNAL", async () => {
    const [a, b] = await net.pair()
    b.handlers.onRpc = async (_from, method) => {
      if (method === 'coded') throw new CordilleraError('NOT_FOUND', { detail: 'no such thing' })
      throw method === 'broken' ? new InvariantViolation('broken') : new TypeError('secret')
    }
    const asked = ['coded', 'defect', 'broken'].map((method) => a.links.callRpc(2, method, null, 100))
    const results = Promise.allSettled(asked)
    await settled()
    const reasons = (await results).map((result) => (result as PromiseRejectedResult).reason)
    expect(reasons[0]).toMatchObject({ code: 'NOT_FOUND', message: 'no such thing' })
    expect(reasons.slice(1)).toMatchObject([{ code: 'INTERNAL' }, { code: 'INTERNAL' }])
    expect(reasons[1].message).not.toContain('secret')
    expect(b.fatal).toEqual([])
  })

  it('rejects on a timeout, a lost or missing link, and above the limit', async () => {
    const [a, b] = await net.pair({ rpcsMax: 2 })
    b.handlers.onRpc = () => new Promise(() => {})
    const late = a.links.callRpc(2, 'm', null, 50)
    const lost = a.links.callRpc(2, 'm', null, 5_000)
    await expect(a.links.callRpc(2, 'm', null, 50)).rejects.toMatchObject({ code: 'OVERLOADED' })
    const expected = Promise.all([
      expect(late).rejects.toMatchObject({ code: 'OUTCOME_UNKNOWN' }),
      expect(lost).rejects.toMatchObject({ code: 'OUTCOME_UNKNOWN' }),
    ])
    net.clock.advance(60)
    net.network.cut(1, 2)
    await expected
    await expect(a.links.callRpc(2, 'm', null, 50)).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    await expect(a.links.callRpc(2, 'm'.repeat(100), null, 50)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  })
})
