import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, writeFileSync } from 'node:fs'
import { constants } from 'node:os'
import { join } from 'node:path'
import { connect, open } from 'cordillera'
import { expect, test } from 'vitest'
import { bin } from '../tools/local-cluster.js'
import { changeAccess } from './support/change-access.js'
import { eventually } from './support/eventually.js'
import { runScript } from './support/run-script.js'
import { afterTest, scratchDirectory, startCluster } from './support/scratch.js'
import { outliveStoppedHolder } from './support/stopped-holder.js'

test('a sharer that is stopped loses its lock, and cannot write afterwards', async () => {
  const directory = scratchDirectory()
  await outliveStoppedHolder(open(directory), ['open', directory])
})

test('the command and connect() share locks, within the grants of their user', async () => {
  const node = (await startCluster({ nodes: 1, tls: true })).nodes[0]!
  const tlsDir = join(node.certs!, 'client')
  await changeAccess(node, { action: 'grant', role: 'jobs', access: 'write', keyspace: 'default', prefix: 'jobs/' })
  await changeAccess(node, { action: 'grant', role: 'jobs', access: 'read', keyspace: 'default', prefix: 'seen/' })
  await changeAccess(node, { action: 'set-user', user: 'app', roles: ['jobs'] })
  const secret = (await changeAccess(node, { action: 'create-token', user: 'app' })).token!
  const tokenFile = join(scratchDirectory(), 'token')
  writeFileSync(tokenFile, secret)
  const db = connect(node.peerAddress, { tlsDir, tokenFile })
  afterTest(() => db.close())
  const session = db.session()
  const lock = await session.campaign('jobs/a', 'library')
  expect((await db.observe('jobs/a').next()).value).toEqual({ value: 'library', token: lock.token })

  const env = { CORDILLERA_ENDPOINT: node.url, CORDILLERA_TLS_DIR: tlsDir, CORDILLERA_TOKEN_FILE: tokenFile }
  const script = `"${process.execPath}" "${bin}" kv add jobs/n 2 --while $LOCK_UNTIL`
  const command = runScript(bin, ['lock', 'run', 'jobs/a', '--ttl-ms', '60000', '--', 'sh', '-c', script], env)
  await eventually('the command waits', async () => (await node.json('/v1/locks?name=jobs/a')).queue.length === 2)
  await db.add('jobs/n', 40, { while: lock })
  await lock.release()
  expect(await command).toMatchObject({ code: 0, out: '42\n' })

  expect(await db.observe('seen/a').next()).toEqual({ done: false, value: undefined })
  for (const call of [
    () => session.lock('seen/a'),
    () => db.observe('x').next(),
    () => db.add('seen/n'),
    () => db.touch('seen/n', 1),
  ])
    await expect(call()).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
})

test.each(['SIGTERM', 'SIGUSR2'] as const)('lock run passes %s on, and waits for a slow child', async (signal) => {
  const node = (await startCluster({ nodes: 1 })).nodes[0]!
  const finished = join(scratchDirectory(), 'finished')
  const worker = `trap "sleep 0.3; touch ${finished}; exit" TERM USR2; echo started; for i in $(seq 600); do sleep 0.1; done`
  const args = [bin, 'lock', 'run', 'job', '--endpoint', node.url, '--', 'sh', '-c', `sh -c '${worker}'; true`]
  const run = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'ignore'] })
  afterTest(() => void run.kill('SIGKILL'))
  await once(run.stdout, 'data')
  run.kill(signal)
  expect(await once(run, 'exit')).toEqual([128 + constants.signals[signal], null])
  expect(existsSync(finished)).toBe(true)
})
