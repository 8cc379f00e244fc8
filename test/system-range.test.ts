import { rmSync } from 'node:fs'
import { expect, test } from 'vitest'
import { bin, type NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { get, put } from './support/http-client.ts'
import { runScript } from './support/run-script.ts'
import { newCluster, newNode } from './support/scratch.ts'

/**
 * Two of three nodes are lost, so the system range has no majority. After the recovery, one of them
 * returns with its old disk and a new node replaces the other.
 */
function recover({ url }: NodeProcess) {
  return runScript(bin, ['range', 'recover', '--all', '--unsafe', '--yes', '--endpoint', url])
}

test('`range recover --all` revives a cluster that lost its system range', { timeout: 240_000 }, async () => {
  const cluster = await newCluster({ nodes: 3, initialRanges: 1 })
  for (const node of cluster.nodes) node.start()
  await cluster.waitUntilReady(90_000)
  const [left, returning, gone] = cluster.nodes as [NodeProcess, NodeProcess, NodeProcess]
  await put(left.url, 'key', 'before')
  await eventually('the value is readable', async () => (await get(left.url, 'key')) === 'before')
  await Promise.all([returning.kill(), gone.kill()])
  rmSync(gone.dataPath, { recursive: true })

  const isListed = async (): Promise<boolean> => {
    const { ranges } = await left.json('/v1/admin/recovery')
    return ranges.filter((range: object) => 'fingerprint' in range).length === 2
  }
  await eventually('both ranges can be recovered', isListed, 90_000)
  const { code, err } = await recover(left)
  expect([code, err]).toEqual([0, expect.stringMatching(/^range 1 would continue .*\nrange 2 would continue/)])
  expect(await recover(left)).toMatchObject({ code: 0, err: expect.stringContaining('without a majority: 0.') })
  expect(await get(left.url, 'key')).toBe('before')
  await put(left.url, 'key', 'after')

  returning.start()
  const joining = await newNode({ name: 'joining', flags: ['--join', left.peerAddress] })
  joining.start()
  await Promise.all([returning, joining].map((node) => node.waitUntilReady(90_000)))
  const members = [left, returning, joining]
  await eventually(
    'each range has one replica on each node',
    async () => {
      const ids = await Promise.all(members.map((node) => node.nodeId()))
      for (const node of members) {
        const { ranges } = await node.json('/v1/admin/ranges')
        for (const { leader, replicas } of ranges) {
          const nodes = replicas.map(({ nodeId }) => nodeId)
          expect([nodes.sort(), ids.includes(leader!)]).toEqual([[...ids].sort(), true])
        }
      }
      return true
    },
    60_000,
  )
  for (const node of members) expect(await get(node.url, 'key')).toBe('after')
  await put(returning.url, 'key', 'last')
  expect(await get(joining.url, 'key')).toBe('last')
})
