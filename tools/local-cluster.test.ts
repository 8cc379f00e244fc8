import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { expect, it, onTestFinished } from 'vitest'
import { NodeProcess } from './local-cluster.ts'

it.each([
  [400, 200, true],
  [400, 503, false],
  [503, 200, false],
])('a node that answers %i with the query and %i without it is ready: %s', async (withQuery, without, isReady) => {
  const server = createServer(({ url }, answer) => answer.writeHead(url === '/readyz' ? without : withQuery).end())
  onTestFinished(() => void server.close())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as AddressInfo
  const node = new NodeProcess({ name: 'older', directory: tmpdir(), httpPort: port, peerPort: 0 })
  expect(await node.isReady()).toBe(isReady)
})
