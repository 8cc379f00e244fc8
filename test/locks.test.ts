import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, writeFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { constants } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { connect, open } from 'cordillera'
import { expect, test } from 'vitest'
import { bin } from '../tools/local-cluster.ts'
import { changeAccess } from './support/change-access.ts'
import { eventually } from './support/eventually.ts'
import { runScript } from './support/run-script.ts'
import { afterTest, scratchDirectory, startCluster } from './support/scratch.ts'
import { outliveStoppedHolder } from './support/stopped-holder.ts'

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

test.runIf(process.platform === 'linux')(
  'the job of lock run ends with its children if lock run is killed or suspended, and only then',
  async () => {
    const node = (await startCluster({ nodes: 1 })).nodes[0]!
    function run(name: string, script: string) {
      const args = [bin, 'lock', 'run', name, '--ttl-ms', '10000', '--endpoint', node.url, '--', 'sh', '-c', script]
      const child = spawn(process.execPath, args, { stdio: ['pipe', 'pipe', 'ignore'] })
      afterTest(() => void child.kill('SIGKILL'))
      // The output ends only when every process that has inherited it has ended.
      return { child, output: text(child.stdout), exit: once(child, 'exit') }
    }
    const healthy = run('healthy', 'read line; echo $line')
    await eventually(
      'the first job has its lock',
      async () => (await node.json('/v1/locks?name=healthy')).holder !== null,
    )
    const polite = run('polite', 'trap "echo terminated; exit" TERM; sleep 100 & kill -KILL $PPID; wait')
    const stubborn = run(
      'stubborn',
      'trap "" TERM; timeout -s KILL 100 sh -c \'trap "" TERM; kill -KILL $0; sleep 100\' $PPID; echo late',
    )
    // A suspended `lock run` keeps its output open, so this job writes to a pipe of its own.
    const fifo = join(scratchDirectory(), 'fifo')
    execFileSync('mkfifo', [fifo])
    const suspended = run('suspended', `exec > ${fifo}; sleep 100 & kill -STOP $PPID; wait; echo late`)

    expect(await Promise.all([polite.output, stubborn.output, readFile(fifo, 'utf8')])).toEqual([
      'terminated\n',
      '',
      '',
    ])
    for (const name of ['stubborn', 'suspended'])
      expect((await node.json(`/v1/locks?name=${name}`)).holder).not.toBeNull()
    suspended.child.kill('SIGCONT')
    healthy.child.stdin.end('done\n')
    expect(await suspended.exit).toEqual([75, null])
    expect([await healthy.exit, await healthy.output]).toEqual([[0, null], 'done\n'])
  },
)
