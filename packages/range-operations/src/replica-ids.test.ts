import { RpcEndpoint } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { shareReplicaIds } from './replica-ids.js'

it.each([
  ['the leader of the system range', true, 103],
  ['the node itself if that leader is down', false, 203],
])('replica ids come from %s', async (_, isUp, expected) => {
  const finder = { nodesOf: () => [1, 2] }
  const leader = new RpcEndpoint(1, { isUp: () => true, callRpc: () => expect.unreachable() })
  const other = new RpcEndpoint(2, { isUp: () => isUp, callRpc: (_to, name, body) => leader.onRpc(2, name, body) })
  const allocator = (base: number) => ({ allocate: async (count = 1) => base + count })
  shareReplicaIds(allocator(100), leader, finder)
  expect(await shareReplicaIds(allocator(200), other, finder).allocate(3)).toBe(expected)
})
