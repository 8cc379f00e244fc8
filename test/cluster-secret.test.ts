import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connect } from 'cordillera'
import { expect, test } from 'vitest'
import type { NodeProcess } from '../tools/local-cluster.mjs'
import { eventually } from './support/eventually.js'
import { get, put } from './support/http-client.js'
import { newNode, scratchDirectory } from './support/scratch.js'

/** Creates a node that listens on all interfaces without TLS. */
async function exposedNode(name: string, secret: string, flags: readonly string[]): Promise<NodeProcess> {
  const at = scratchDirectory()
  const file = join(at, 'secret')
  writeFileSync(file, `${secret}\n`, { mode: 0o600 })
  const node = await newNode({ name, directory: at, flags: [] })
  const port = node.peerAddress.split(':')[1]
  const addresses = ['--peer', `0.0.0.0:${port}`, '--advertise', node.peerAddress]
  node.flags = [...flags, ...addresses, '--insecure', '--cluster-secret-file', file]
  return node
}

test('only nodes and clients with the cluster secret can connect', async () => {
  const secret = 'a secret that the members share'
  const founder = await exposedNode('founder', secret, ['--init', '--initial-nodes', '2'])
  founder.start()
  const joining = ['--join', founder.peerAddress]
  const stranger = await exposedNode('stranger', 'another secret altogether', joining)
  stranger.start()
  await eventually('the founder turns the stranger away', async () =>
    founder.log(1e6).includes('the cluster secrets of the two nodes differ'),
  )
  const member = await exposedNode('member', secret, joining)
  member.start()
  await Promise.all([founder.waitUntilReady(), member.waitUntilReady()])
  await put(member.url, 'a', 'shared')
  expect(await get(founder.url, 'a')).toBe('shared')
  const { nodeCount, findings } = await founder.json('/v1/admin/cluster')
  expect(nodeCount).toBe(2)
  expect(findings).toContainEqual(expect.objectContaining({ code: 'INSECURE' }))
  expect((await founder.metrics()).get('cordillera_insecure')).toBe(1)
  expect(founder.log(1e6)).toContain('"insecure"')
  expect(await stranger.isReady()).toBe(false)

  const clientWith = ({ flags }: NodeProcess) => connect(founder.peerAddress, { clusterSecretFile: flags.at(-1) })
  const client = clientWith(member)
  expect(await client.get('a')).toBe('shared')
  await client.close()
  const refused = { code: 'LEVEL_DATABASE_NOT_OPEN', cause: { code: 'HANDSHAKE_REFUSED' } }
  await expect(clientWith(stranger).open()).rejects.toMatchObject(refused)
  for (const node of [founder, member, stranger]) expect(node.log(1e6)).not.toContain(secret)
})
