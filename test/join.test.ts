import type { RangeInfo } from '@cordillera/api'
import { checkLinearizable } from '@cordillera/simulation-tests'
import { expect, test } from 'vitest'
import type { LocalCluster, NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { expectValues } from './support/expect-values.ts'
import { RecordedClients } from './support/recorded-clients.ts'
import { afterTest, newNode, startCluster } from './support/scratch.ts'
import { sized } from './support/sized.ts'

/** Nodes join and leave under load. No request may fail, and no write may be lost. */
async function rangesOf(node: NodeProcess): Promise<readonly RangeInfo[]> {
  const { ranges } = await node.json('/v1/admin/ranges?limit=1000')
  return ranges
}

/** Expects every range to have a leader and exactly `voters` replicas, none on node `empty`. */
async function expectSettled(node: NodeProcess, voters: number, empty?: number): Promise<void> {
  for (const { rangeId, leader, replicas } of await rangesOf(node)) {
    expect([rangeId, replicas.map(({ type }) => type)]).toEqual([rangeId, Array(voters).fill('voter')])
    expect(replicas.map(({ nodeId }) => nodeId)).not.toContain(empty)
    expect(leader).not.toBeNull()
  }
}

/** Raises the limit on concurrent moves to speed up the test. */
async function moveFast({ url }: NodeProcess): Promise<void> {
  const answer = await fetch(`${url}/v1/admin/settings`, { method: 'PUT', body: '{"movesPerNodeMax":16}' })
  expect([answer.status, await answer.text()]).toEqual([200, expect.anything()])
}

async function joined(name: string, at: NodeProcess): Promise<NodeProcess> {
  const node = await newNode({ name, flags: ['--join', at.peerAddress] })
  node.start()
  await node.waitUntilReady()
  return node
}

test('a cluster grows from one node to four, and outlives its bootstrap node', {
  timeout: 240_000,
}, async () => {
  const cluster: LocalCluster = await startCluster({ nodes: 1, initialRanges: sized(6, 16) })
  const first = cluster.nodes[0]!
  const { clusterId } = await first.json('/v1/admin/cluster')
  await moveFast(first)
  const others = [await joined('second', first), await joined('third', first)]
  const clients = new RecordedClients({ nodes: [first, ...others] })
  afterTest(() => clients.stop().catch(() => {}))
  clients.start()
  await eventually('three replicas per range', () => expectSettled(others[1]!, 3).then(() => true), 90_000)

  const fourth = await joined('fourth', others[0]!)
  await eventually('every node counts four members', async () => {
    for (const node of [first, ...others, fourth]) {
      expect(await node.json('/v1/admin/cluster')).toMatchObject({ clusterId, nodeCount: 4 })
    }
    return true
  })
  const answer = await fetch(`${fourth.url}/v1/admin/nodes/1/decommission?wait=true&timeoutMs=30000`, {
    method: 'POST',
  })
  expect([200, 202]).toContain(answer.status)
  await eventually('the first node is empty', () => expectSettled(fourth, 3, 1).then(() => true), 90_000)
  await eventually('the first node is decommissioned', async () => {
    const { nodes: all } = await fourth.json('/v1/admin/nodes')
    expect(all[0]).toMatchObject({ nodeId: 1, state: 'decommissioned', replicas: 0, leaders: 0 })
    return true
  })
  await clients.stop()
  expect([clients.unknownWrites, clients.unserved]).toEqual([0, []])
  console.log(`${clients.history.length} operations, ${clients.kept.size} keys kept`)

  // The others must find each other although `--join` names only the departed node.
  expect(await first.stop()).toEqual({ code: 0, signal: null })
  const survivors = [...others, fourth]
  await Promise.all(survivors.map((node) => node.kill()))
  for (const node of survivors) node.start(['--join', first.peerAddress])
  for (const node of survivors) await node.waitUntilReady()
  const urls = survivors.map(({ url }) => url)
  await expectValues(urls, clients.kept)
  expect(checkLinearizable(clients.history)).toEqual({ ok: true })
})

test('a node that joins through a system-range follower is registered and serves all ranges', {
  tags: 'nightly',
}, async () => {
  const cluster: LocalCluster = await startCluster({ nodes: 1, initialRanges: 6 })
  const first = cluster.nodes[0]!
  await moveFast(first)
  const others = [await joined('second', first), await joined('third', first)]
  await eventually('three replicas per range', () => expectSettled(first, 3).then(() => true), 90_000)
  await eventually('node 2 leads the system range', async () => {
    const to = { method: 'POST', body: JSON.stringify({ node: 2 }) }
    await fetch(`${first.url}/v1/admin/ranges/1/transfer-leader?wait=true&timeoutMs=5000`, to)
    expect((await rangesOf(first))[0]).toMatchObject({ rangeId: 1, leader: 2 })
    return true
  })

  const fourth = await joined('fourth', first)
  for (const key of '0369cfilorux') {
    const { status } = await fetch(`${fourth.url}/v1/kv/${key}?timeoutMs=2000`, { method: 'PUT', body: 'v' })
    expect([key, status]).toEqual([key, 204])
  }
  await eventually('every node lists four live nodes', async () => {
    for (const node of [first, ...others, fourth]) {
      const { nodes } = await node.json('/v1/admin/nodes')
      expect(nodes.map((one) => [one.nodeId, one.state])).toEqual([
        [1, 'live'],
        [2, 'live'],
        [3, 'live'],
        [4, 'live'],
      ])
    }
    return true
  })
})
