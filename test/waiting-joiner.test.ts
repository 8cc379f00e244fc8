import { expect, test } from 'vitest'
import { freePorts } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { send } from './support/http-client.ts'
import { newNode, startCluster } from './support/scratch.ts'

test('a node that cannot join names each address and its answer', async () => {
  const member = (await startCluster({ nodes: 1, initialRanges: 1 })).nodes[0]!
  const secure = (await startCluster({ nodes: 1, initialRanges: 1, tls: true })).nodes[0]!
  const answers = {
    [`127.0.0.1:${await freePorts(1)}`]: 'refused the connection',
    [member.httpAddress]: 'is not a peer port',
    [secure.peerAddress]: 'uses TLS',
    // The resolver rejects an empty label without asking a name server.
    'no..host.invalid:7100': 'has a name that does not resolve',
  }
  const flags = ['--join', Object.keys(answers).join()]
  const joiner = await newNode({ name: 'joiner', flags })
  joiner.start()
  await eventually('/readyz and the log show all answers', async () => {
    for (const text of [String((await send(joiner.url, '/readyz')).body), joiner.log()]) {
      for (const [address, answer] of Object.entries(answers)) expect(text).toContain(`${address} ${answer}`)
    }
    return true
  })
  // Otherwise a pre-stop hook would delay the restart that corrects the flags.
  expect((await send(joiner.url, '/stopz')).status).toBe(200)
  expect((await send(joiner.url, '/v1/admin/stop-permit', { method: 'POST' })).status).toBe(200)
})
