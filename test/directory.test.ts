import { cpSync, rmSync } from 'node:fs'
import { expect, test } from 'vitest'
import { freePorts, type NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { get, put } from './support/http-client.ts'
import { newNode, scratchDirectory, startCluster } from './support/scratch.ts'

/** A data directory belongs to one process at a time, and to one cluster forever. */
test('a second process cannot use the directory, and reports its owner', async () => {
  const cluster = await startCluster({ nodes: 1 })
  const [owner] = cluster.nodes
  const directory = owner!.dataPath.slice(0, -'/node-1'.length)
  const second = await newNode({ name: 'node-1', directory, flags: ['--init'] })
  const linesBefore = second.log(1e6)
  second.start()
  expect(await second.exited).toEqual({ code: 1, signal: null })
  const printed = second.log(1e6).slice(linesBefore.length)
  expect(printed).toMatch(/^cordillera: DIRECTORY_IN_USE: /m)
  expect(printed).toContain(`process ${owner!.pid} `)
  await put(owner!.url, 'a', 'still here')
  expect(await get(owner!.url, 'a')).toBe('still here')
})

test('an empty directory requires --init or --join', async () => {
  const node = await newNode({ name: 'nobody', flags: [] })
  node.start()
  expect(await node.exited).toEqual({ code: 1, signal: null })
  expect(node.log()).toMatch(/^cordillera: CONFIG_INVALID: .*--init/m)
})

test('--init and --join do not change an existing identity', { tags: 'nightly' }, async () => {
  const first = await startCluster({ nodes: 1 })
  const other = await startCluster({ nodes: 1 })
  const node = first.nodes[0]!
  const { clusterId } = await node.json('/v1/admin/cluster')
  const { clusterId: otherId } = await other.nodes[0]!.json('/v1/admin/cluster')
  expect(otherId).not.toBe(clusterId)
  await put(node.url, 'a', 'kept')

  const starts = [
    { flags: ['--init', '--initial-nodes', '3', '--initial-ranges', '4'], event: 'init-ignored' },
    { flags: ['--join', other.nodes[0]!.peerAddress], event: 'join-ignored' },
    { flags: [], event: 'starting' },
  ]
  for (const { flags, event } of starts) {
    expect(await node.stop()).toEqual({ code: 0, signal: null })
    node.start(flags)
    await node.waitUntilReady()
    expect(node.log(1e6)).toContain(`"event":"${event}"`)
    expect(await node.json('/v1/admin/cluster')).toMatchObject({ clusterId, nodeCount: 1, rangeCount: 17 })
    expect(await get(node.url, 'a')).toBe('kept')
  }
  expect(await other.nodes[0]!.json('/v1/admin/cluster')).toMatchObject({ clusterId: otherId, nodeCount: 1 })
})

test('restarting a member with --init does not create a new cluster', { tags: 'nightly' }, async () => {
  const cluster = await startCluster()
  const [, joiner] = cluster.nodes
  const before = await joiner!.json('/v1/admin/cluster')
  await put(joiner!.url, 'a', 'kept')
  await joiner!.kill()
  joiner!.start(['--init', '--initial-nodes', '1'])
  await joiner!.waitUntilReady()
  const { clusterId, nodeCount, rangeCount } = before
  expect(await joiner!.json('/v1/admin/cluster')).toMatchObject({ clusterId, nodeCount, rangeCount })
  expect(await get(joiner!.url, 'a')).toBe('kept')
})

test('a bootstrap node whose disk was replaced joins its former cluster with unchanged flags', async () => {
  const cluster = await startCluster()
  const [bootstrapNode, second] = cluster.nodes
  const { clusterId } = await second!.json('/v1/admin/cluster')
  await put(second!.url, 'a', 'kept')
  await bootstrapNode!.kill()
  rmSync(bootstrapNode!.dataPath, { recursive: true })
  bootstrapNode!.start()
  await bootstrapNode!.waitUntilReady()
  expect(await bootstrapNode!.json('/v1/admin/cluster')).toMatchObject({ clusterId })
  expect(await get(bootstrapNode!.url, 'a')).toBe('kept')
  await eventually('the bootstrap node is registered as a fourth node', async () => {
    const { nodes } = await second!.json('/v1/admin/nodes')
    return nodes[3]?.peerAddress === bootstrapNode!.peerAddress
  })
})

test('nodes with the same --join list report missing peers, then form one cluster', async () => {
  const names = ['node-1', 'node-2', 'node-3']
  const nodes = await Promise.all(names.map((name) => newNode({ name, flags: [] })))
  const flags = ['--join', nodes.map(({ peerAddress }) => peerAddress).join(',')]
  const [absent, ...others] = nodes
  for (const node of others) node.start(flags)
  await eventually('/readyz names the missing node', async () => {
    const answers = await Promise.all(others.map(({ url }) => fetch(`${url}/readyz`).then((answer) => answer.text())))
    return answers.every((text) => text.includes(absent!.peerAddress))
  })
  absent!.start(flags)
  await Promise.all(nodes.map((node) => node.waitUntilReady()))
  const ids = await Promise.all(nodes.map((node) => node.json('/v1/admin/cluster')))
  expect(new Set(ids.map(({ clusterId }) => clusterId)).size).toBe(1)
  expect(ids[0]!.nodeCount).toBe(3)
})

test('a node can join through any member, and keeps its id across restarts', { tags: 'nightly' }, async () => {
  const cluster = await startCluster()
  for (const [i, member] of cluster.nodes.entries()) {
    const late = await newNode({ name: `late-${i}`, flags: ['--join', member.peerAddress] })
    late.start()
    await late.waitUntilReady()
    const id = await eventually('the node is registered', () => idOf(member, late))
    expect(id).toBe(4 + i)
    await late.kill()
    late.start([])
    await late.waitUntilReady()
    expect(await idOf(member, late)).toBe(id)
  }
  await eventually('every node counts six members', async () => {
    const counts = await Promise.all(cluster.nodes.map((node) => node.json('/v1/admin/cluster')))
    return counts.every(({ nodeCount }) => nodeCount === 6)
  })
})

/** Looks up a node's id through `member`. */
async function idOf(member: NodeProcess, { peerAddress }: NodeProcess): Promise<number | undefined> {
  const { nodes } = await member.json('/v1/admin/nodes')
  return nodes.find((node) => node.peerAddress === peerAddress)?.nodeId
}

test('--join reunites a cluster after all its addresses change', async () => {
  const cluster = await startCluster()
  const [first, ...others] = cluster.nodes
  const { clusterId } = await first!.json('/v1/admin/cluster')
  await put(first!.url, 'a', 'kept')
  await Promise.all(cluster.nodes.map((node) => node.kill()))
  const ports = await freePorts(cluster.nodes.length)
  for (const [i, node] of cluster.nodes.entries()) node.peerAddress = `127.0.0.1:${ports[i]}`
  first!.start([])
  for (const node of others) node.start(['--join', first!.peerAddress])
  for (const node of cluster.nodes) await node.waitUntilReady()
  expect(await first!.json('/v1/admin/cluster')).toMatchObject({ clusterId, nodeCount: 3 })
  for (const node of cluster.nodes) expect(await get(node.url, 'a')).toBe('kept')
  await eventually('every node knows where the others are now', async () => {
    const lists = await Promise.all(cluster.nodes.map((node) => node.json('/v1/admin/nodes')))
    const addresses = lists.map(({ nodes }) => nodes.map((node) => node.peerAddress).sort())
    const states = lists.flatMap(({ nodes }) => nodes.map((node) => node.state))
    const now = cluster.nodes.map((node) => node.peerAddress).sort()
    return addresses.every((list) => String(list) === String(now)) && states.every((state) => state === 'live')
  })
})

test('a node restored from an older copy of its directory refuses to start', async () => {
  const cluster = await startCluster()
  const [first, , restored] = cluster.nodes
  await put(first!.url, 'a', 'before')
  await restored!.kill()
  const copy = `${scratchDirectory()}/copy`
  cpSync(restored!.dataPath, copy, { recursive: true })
  restored!.start([])
  await restored!.waitUntilReady()
  for (let i = 0; i < 20; i++) await put(first!.url, `key-${i}`, 'after')
  await restored!.kill()
  rmSync(restored!.dataPath, { recursive: true })
  cpSync(copy, restored!.dataPath, { recursive: true })
  const linesBefore = restored!.log(1e6).length
  restored!.start([])
  expect(await restored!.exited).toEqual({ code: 1, signal: null })
  const printed = restored!.log(1e6).slice(linesBefore)
  expect(printed).toMatch(/DIRECTORY_INVALID: .*knows a later state/)
  expect(printed).not.toContain('"event":"link-up"')
  await put(first!.url, 'a', 'served')
  expect(await get(first!.url, 'key-19')).toBe('after')
})

test('a joiner may start before the bootstrap node', { tags: 'nightly' }, async () => {
  const bootstrapNode = await newNode({ name: 'first', flags: ['--init', '--initial-nodes', '2'] })
  const joiner = await newNode({ name: 'joiner', flags: ['--join', bootstrapNode.peerAddress] })
  joiner.start()
  bootstrapNode.start()
  await Promise.all([bootstrapNode.waitUntilReady(), joiner.waitUntilReady()])
  await eventually('both are registered', async () => {
    const { nodes } = await joiner.json('/v1/admin/nodes')
    return nodes.length === 2
  })
})
