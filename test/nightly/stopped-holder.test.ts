import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { connect } from 'cordillera'
import { expect, test } from 'vitest'
import { bin } from '../../tools/local-cluster.ts'
import { runScript } from '../support/run-script.ts'
import { afterTest, startCluster } from '../support/scratch.ts'
import { outliveStoppedHolder } from '../support/stopped-holder.ts'

test('a holder that is stopped for a minute cannot write afterwards', { timeout: 180_000 }, async () => {
  const { peerAddress } = (await startCluster()).nodes[0]!
  await outliveStoppedHolder(connect(peerAddress), ['connect', peerAddress], 60_000)
})

test('lock run kills a command and its children that ignore SIGTERM, once the node hangs', async () => {
  const node = (await startCluster({ nodes: 1 })).nodes[0]!
  const script = 'trap "" TERM; sleep 600 & echo started; wait'
  const args = [bin, 'lock', 'run', 'job', '--ttl-ms', '10000', '--endpoint', node.url, '--', 'sh', '-c', script]
  const run = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'ignore'] })
  afterTest(() => void run.kill('SIGKILL'))
  await once(run.stdout, 'data')
  node.child!.kill('SIGSTOP')
  // The pipe closes only when `sleep` has ended too.
  expect(await once(run, 'close')).toEqual([75, null])
})

test('lock run releases the lock of a command that fails after its fence has passed', async () => {
  const node = (await startCluster({ nodes: 1 })).nodes[0]!
  const args = ['lock', 'run', 'job', '--ttl-ms', '10000', '--endpoint', node.url, '--', 'sh', '-c', 'sleep 14; exit 3']
  expect(await runScript(bin, args)).toMatchObject({ code: 3 })
  expect((await node.json('/v1/locks?name=job')).queue).toEqual([])
})
