import { once } from 'node:events'
import { Agent } from 'node:http'
import { type AddressInfo, connect, createServer } from 'node:net'
import { expect, test } from 'vitest'
import type { NodeProcess } from '../../tools/local-cluster.ts'
import { eventually } from '../support/eventually.ts'
import { send } from '../support/http-client.ts'
import { afterTest, startCluster } from '../support/scratch.ts'

/** Checks `/readyz` every second, and drops a node after `fall` failures. It never retries. */
async function startBalancer(nodes: readonly NodeProcess[], fall: number) {
  const failures = nodes.map(() => 0)
  const check = () =>
    nodes.map(async (node, i) => {
      failures[i] = (await node.isReady()) ? 0 : failures[i]! + 1
    })
  await Promise.all(check())
  const timer = setInterval(check, 1_000)
  let turn = 0
  const pick = (): string => {
    const up = nodes.filter((_, i) => failures[i]! < fall)
    return up[turn++ % up.length]!.url
  }
  const proxy = createServer((client) => {
    const backend = connect(Number(new URL(pick()).port), '127.0.0.1')
    client.on('error', () => backend.destroy()).pipe(backend)
    backend.on('error', () => client.destroy()).pipe(client)
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  afterTest(() => {
    clearInterval(timer)
    proxy.close()
  })
  return { pick, tcpUrl: `http://127.0.0.1:${(proxy.address() as AddressInfo).port}` }
}

test.each([1, 3])(
  'SIGTERM loses no request behind a balancer that needs %i failed checks',
  { timeout: 300_000 },
  async (fall) => {
    const { nodes } = await startCluster({ initialRanges: 4 })
    const { pick, tcpUrl } = await startBalancer(nodes, fall)
    const failures: unknown[] = []
    let sent = 0
    let isDone = false
    afterTest(() => {
      isDone = true
    })
    // All combinations: balanced by request or by connection, keep-alive or not, fast path or not.
    const clients = Array.from({ length: 8 }, async (_, client) => {
      const agent = new Agent({ keepAlive: Boolean(client & 1) })
      while (!isDone) {
        const target = `/v1/kv/${(sent++ % 36).toString(36)}${client & 2 ? `?while=${Number.MAX_SAFE_INTEGER}` : ''}`
        await send(client & 4 ? tcpUrl : pick(), target, { method: 'PUT', body: 'v', agent }).then(
          ({ status, body }) => status === 204 || failures.push(String(body)),
          (error) => failures.push(error),
        )
      }
      agent.destroy()
    })
    for (const node of nodes) {
      expect(await node.stop()).toEqual({ code: 0, signal: null })
      node.start()
      await node.waitUntilReady()
    }
    await eventually('10,000 requests', () => sent >= 10_000, 120_000)
    isDone = true
    await Promise.all(clients)
    expect(failures).toEqual([])
  },
)
