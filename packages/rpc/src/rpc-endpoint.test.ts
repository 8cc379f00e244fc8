import { CLIENT_IDS_FROM } from '@cordillera/base'
import * as v from 'valibot'
import { expect, it, vi } from 'vitest'
import { decodeBody, encodeBody } from './codec/rpc-body.js'
import { defineRpc, RpcEndpoint } from './rpc-endpoint.js'
import * as schema from './schema.js'

const DECREMENT = defineRpc({ name: 'decrement', request: v.object({ id: schema.id }), reply: schema.id })
const PING = defineRpc({ name: 'ping', request: v.null(), reply: schema.nothing, allowed: 'all-clients' })

/** Node 1, and a caller that is connected to it. */
function connect(from: number) {
  const node = new RpcEndpoint(1, { isUp: () => false, callRpc: () => expect.unreachable() })
  const handler = vi.fn(({ id }: { id: number }) => id - 1)
  node.handle(DECREMENT, handler)
  node.handle(PING, () => {})
  const copy = (body: unknown) => decodeBody(encodeBody(body))
  const caller = new RpcEndpoint(from, {
    isUp: (to) => to === 1,
    callRpc: (_to, name, body) => node.onRpc(from, name, copy(body)).then(copy),
  })
  return { node, caller, handler }
}

it('answers a local call without the network', async () => {
  expect(await connect(2).node.tryCall(1, DECREMENT, { id: 5 })).toBe(4)
})

it('starts the handler at once and drops unknown members', async () => {
  const { caller, handler } = connect(2)
  const request = { id: 5, addedLater: true }
  const reply = caller.call(1, DECREMENT, request)
  expect(handler).toHaveBeenCalledWith({ id: 5 }, 2, undefined)
  expect(await reply).toBe(4)
})

it('rejects malformed requests and replies', async () => {
  const { caller, handler } = connect(2)
  await expect(caller.call(1, DECREMENT, { id: 0.5 })).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  expect(handler).not.toHaveBeenCalled()
  await expect(caller.call(1, DECREMENT, { id: 1 })).rejects.toMatchObject({ code: 'CORRUPT' })
  expect(await caller.tryCall(1, DECREMENT, { id: 1 })).toBeUndefined()
})

it('lets a client call only the RPCs that allow clients', async () => {
  const { caller, handler } = connect(CLIENT_IDS_FROM)
  await caller.call(1, PING, null)
  await expect(caller.call(1, DECREMENT, { id: 5 })).rejects.toMatchObject({ code: 'NOT_FOUND' })
  expect(handler).not.toHaveBeenCalled()
})

it('refuses a second handler for a name', () => {
  expect(() => connect(2).node.handle(PING, () => {})).toThrow('only one handler')
})
