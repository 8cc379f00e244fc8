import { connect } from 'cordillera'
import { expect, test } from 'vitest'
import { newNode } from './support/scratch.ts'

test('a node that listens beyond loopback without TLS serves clients, and warns', async () => {
  const node = await newNode({ name: 'exposed', flags: [] })
  const port = node.peerAddress.split(':')[1]
  node.start(['--init', '--insecure', '--peer', `0.0.0.0:${port}`, '--advertise', node.peerAddress])
  await node.waitUntilReady()
  const client = connect(node.peerAddress)
  await client.put('a', 'open to all')
  await client.close()

  const { findings } = await node.json('/v1/admin/cluster')
  expect(findings).toContainEqual(expect.objectContaining({ code: 'INSECURE' }))
  expect((await node.metrics()).get('cordillera_insecure')).toBe(1)
  expect(node.log(1e6)).toContain('"insecure"')
})
