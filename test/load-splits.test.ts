import { Agent } from 'node:http'
import type { RangeInfo } from '@cordillera/api'
import { expect, test } from 'vitest'
import { LocalCluster } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { get, send } from './support/http-client.ts'
import { afterTest, scratchDirectory } from './support/scratch.ts'

const KEYS = 400
const CLIENTS = 6
/** After SIGUSR2, every turn of the event loop blocks. The node is busy without using a core. */
const THROTTLE = `process.on('SIGUSR2', function block() {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3)
  setImmediate(block)
})`

test('a busy range splits within its load, unless it has one hot key', async () => {
  const runtimeFlags = ['--import', `data:text/javascript,${encodeURIComponent(THROTTLE)}`]
  const cluster = await LocalCluster.create({ directory: scratchDirectory(), runtimeFlags })
  afterTest(() => cluster.close())
  for (const node of cluster.nodes) node.start([...node.flags, '--locality', `host=${node.name}`])
  await cluster.waitUntilReady()
  const urls = cluster.nodes.map(({ url }) => url)
  const agent = new Agent({ keepAlive: true })
  let isStopped = false
  let hasHotKey = true
  afterTest(() => {
    isStopped = true
    agent.destroy()
  })
  const written = new Map<string, string>()
  let requests = 0
  const failed: string[] = []
  const ask = async (target: string, body?: string): Promise<void> => {
    const answer = await send(urls[requests++ % 3]!, target, { agent, ...(body && { method: 'PUT', body }) })
    if (![200, 204, 404].includes(answer.status)) failed.push(`${target}: ${answer.status} ${answer.body}`)
  }
  const client = async (id: number): Promise<void> => {
    while (hasHotKey && !isStopped) await ask('/v1/kv/a-hot-key')
    for (let i = 0; !isStopped; i++) {
      const key = `user${String((id * 37 + i * 101) % KEYS).padStart(8, '0')}-${id}`
      if (i % 10 === 0) {
        await ask(`/v1/kv/${key}`, `${i}`)
        written.set(key, `${i}`)
      } else await ask(`/v1/kv/${key}`)
    }
  }
  const settings = await send(urls[0]!, '/v1/admin/settings', {
    method: 'PUT',
    body: JSON.stringify({ rangeSplitLoadPerSec: 20 }),
  })
  expect(settings.status, String(settings.body)).toBe(200)
  const clients = Array.from({ length: CLIENTS }, (_, id) => client(id))
  const startedAt = performance.now()
  const ranges = async (): Promise<readonly RangeInfo[]> =>
    (await cluster.nodes[1]!.json('/v1/admin/ranges?limit=1000')).ranges

  expect(await ranges(), 'the system range and one more').toHaveLength(2)
  const { leader } = (await ranges())[1]!
  for (const node of cluster.nodes) if ((await node.nodeId()) === leader) process.kill(node.pid, 'SIGUSR2')
  await eventually(
    'explain reports the hot key',
    async () => {
      const { decisions } = await cluster.nodes[0]!.json('/v1/admin/ranges/2/explain')
      return decisions.some(({ code }) => code === 'ONE_HOT_KEY')
    },
    // The CPU must first be full for half a minute.
    60_000,
  )
  expect(await ranges()).toHaveLength(2)

  hasHotKey = false
  const right = await eventually(
    'the busy range splits',
    async () => {
      return (await ranges()).find(({ start }) => start.startsWith('user0000'))
    },
    30_000,
  )
  console.log(`split at ${right.start} after ${((performance.now() - startedAt) / 1_000).toFixed(1)} s`)
  const at = Number(right.start.slice(4, 12).padEnd(8, '0'))
  expect(at).toBeGreaterThan(KEYS / 8)
  expect(at).toBeLessThan((KEYS * 7) / 8)
  const { operators } = await cluster.nodes[2]!.json('/v1/admin/operators')
  expect(operators).toContainEqual(
    expect.objectContaining({ kind: 'split', reason: expect.stringMatching(/^load: serves \d+ requests\/s/) }),
  )

  await eventually('the halves have different leaders', async () => {
    const [, first, second] = await ranges()
    return first!.leader !== null && second!.leader !== null && first!.leader !== second!.leader
  })
  isStopped = true
  await Promise.all(clients)
  console.log(`${requests} requests, ${failed.length} failed`)
  expect(failed).toEqual([])
  for (const [key, value] of written) expect(await get(urls[0]!, key)).toBe(value)
})
