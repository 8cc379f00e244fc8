import { checkLinearizable } from '@cordillera/simulation-tests'
import { expect, test } from 'vitest'
import type { LocalCluster, NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { expectValues } from './support/expect-values.ts'
import { send } from './support/http-client.ts'
import { prefixInRange } from './support/range-keys.ts'
import { RecordedClients } from './support/recorded-clients.ts'
import { afterTest, startCluster } from './support/scratch.ts'
import { sized } from './support/sized.ts'

test('the history stays linearizable through kill -9 of each node, then of all', {
  timeout: 300_000,
}, async () => {
  const [writesBetweenKills, writesWhileDown] = [sized(50, 1_000), sized(30, 300)]
  const cluster = await startCluster()
  const clients = new RecordedClients(cluster, { timeoutMs: 2_000 })
  afterTest(() => clients.stop().catch(() => {}))
  clients.start()

  for (const node of cluster.nodes) {
    await writes(clients, writesBetweenKills)
    await untilLeadsAndFollows(cluster, node)
    const killedAt = performance.now()
    await node.kill()
    const outageMs = await untilEveryRangeServes(others(cluster, node), killedAt)
    console.log(`${node.name} killed: every range took writes again after ${outageMs.toFixed(0)} ms`)
    await writes(clients, writesWhileDown)
    node.start()
    await node.waitUntilReady()
  }

  await writes(clients, writesBetweenKills)
  await Promise.all(cluster.nodes.map((node) => node.kill()))
  const startedAt = performance.now()
  await cluster.start()
  const outageMs = await untilEveryRangeServes(cluster.nodes, startedAt)
  console.log(`all killed: every range took writes again ${outageMs.toFixed(0)} ms after the restart`)
  await writes(clients, writesWhileDown)
  await clients.stop()

  for (const { url } of cluster.nodes) for (const key of clients.keys) await clients.readBack(url, key)
  await expectValues([cluster.nodes[0]!.url], clients.kept)
  const { history, unknownWrites } = clients
  console.log(`${history.length} operations, ${clients.kept.size} keys kept, ${unknownWrites} unknown outcomes`)
  expect(checkLinearizable(history)).toEqual({ ok: true })
  expect(checkLinearizable(withStaleRead(clients))).toMatchObject({ ok: false })
})

async function writes(clients: RecordedClients, count: number): Promise<void> {
  const goal = clients.acknowledgedWrites + count
  await eventually(`${count} more acknowledged writes`, () => clients.acknowledgedWrites >= goal, 60_000)
}

/**
 * Makes sure that the kill hits both leaders and followers. After an earlier kill, one node may
 * lead every range, and placement waits before it trusts a restarted node with leaderships.
 */
async function untilLeadsAndFollows(cluster: LocalCluster, node: NodeProcess): Promise<void> {
  const [nodeId, otherId] = await Promise.all([node.nodeId(), others(cluster, node)[0]!.nodeId()])
  await eventually(`${node.name} leads some ranges and follows in others`, async () => {
    const { ranges } = await node.json('/v1/admin/ranges?limit=1000')
    const led = ranges.filter(({ leader }) => leader === nodeId).length
    if (led > 0 && led < ranges.length) {
      console.log(`${node.name} leads ${led} of ${ranges.length} ranges`)
      return true
    }
    const body = JSON.stringify({ node: led === 0 ? nodeId : otherId })
    await send(node.url, `/v1/admin/ranges/${ranges.at(-1)!.rangeId}/transfer-leader?wait=true`, {
      method: 'POST',
      body,
    })
    return false
  })
}

/** Returns the milliseconds from `since` until every range has taken a write through every node. */
async function untilEveryRangeServes(nodes: readonly NodeProcess[], since: number): Promise<number> {
  const probes = nodes.flatMap(({ url }) =>
    Array.from({ length: 16 }, (_, i) => ({ url, key: `${prefixInRange(i)}-probe` })),
  )
  await Promise.all(
    probes.map(({ url, key }) =>
      eventually(`${key} through ${url}`, async () => {
        const { status } = await send(url, `/v1/kv/${key}?timeoutMs=1000`, { method: 'PUT', body: 'probe' })
        return status === 204
      }),
    ),
  )
  return performance.now() - since
}

function others(cluster: LocalCluster, node: NodeProcess): readonly NodeProcess[] {
  return cluster.nodes.filter((one) => one !== node)
}

/** Appends a stale read to the history, to prove that the checker can fail. */
function withStaleRead({ history, keys }: RecordedClients) {
  const key = keys[0]!
  const first = history.find(
    (one) => one.key === key && one.kind === 'put' && one.returnedAt !== Number.POSITIVE_INFINITY,
  )!
  const invokedAt = Math.max(...history.map(({ invokedAt }) => invokedAt)) + 1_000_000
  const stale = {
    client: 1_000_000,
    key,
    kind: 'get',
    value: first.value,
    invokedAt,
    returnedAt: invokedAt + 1,
  } as const
  return [...history, stale]
}
