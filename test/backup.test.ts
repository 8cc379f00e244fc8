import { fork, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { connect, open, restore } from 'cordillera'
import { expect, test } from 'vitest'
import { bin, type NodeProcess } from '../tools/local-cluster.ts'
import { changeAccess } from './support/change-access.ts'
import { etcdClient } from './support/etcd.ts'
import { eventually } from './support/eventually.ts'
import { cli } from './support/run-script.ts'
import { afterTest, closedAfterTest, scratchDirectory, startCluster } from './support/scratch.ts'

test('after all disks are lost, an old token reads its keys in a new cluster, and no others', async () => {
  const [backups, tokenFile] = ['backups', 'token'].map((name) => join(scratchDirectory(), name)) as [string, string]
  const asAdmin = (node: NodeProcess) => ['--connect', node.peerAddress, '--tls-dir', join(node.certs!, 'admin')]
  const asAda = (node: NodeProcess) =>
    closedAfterTest(connect(node.peerAddress, { tlsDir: join(node.certs!, 'client'), tokenFile }))
  const send = async (node: NodeProcess, method: string, path: string, body: object) =>
    (await node.fetch(`/v1/admin/${path}`, { method, body: JSON.stringify(body) })).json() as Promise<{ token: string }>

  const lost = (await startCluster({ nodes: 1, initialRanges: 2, tls: true })).nodes[0]!
  await send(lost, 'PUT', 'settings', { watchHistoryMs: 3_600_000 })
  await send(lost, 'POST', 'access', {
    action: 'grant',
    role: 'own',
    access: 'write',
    keyspace: 'default',
    prefix: 'ada/',
  })
  await send(lost, 'POST', 'access', { action: 'set-user', user: 'ada', roles: ['own'] })
  writeFileSync(tokenFile, (await send(lost, 'POST', 'access', { action: 'create-token', user: 'ada' })).token)
  await lost.fetch('/v1/kv/bob%2Fname', { method: 'PUT', body: 'Bob' })
  const before = asAda(lost)
  await before.put('ada/name', 'Ada')
  const own = join(scratchDirectory(), 'own')
  await expect(before.backup(own)).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
  await expect(before.backup(own, { prefix: 'bob/' })).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
  expect(await before.backup(own, { prefix: 'ada/' })).toMatchObject({ entries: 1 })
  const { tokenId } = await changeAccess(lost, { action: 'create-token', user: 'ada' })
  const { path } = JSON.parse(await cli('backup', 'create', backups, '--json', ...asAdmin(lost)))
  await changeAccess(lost, { action: 'revoke-tokens', user: 'ada', tokenId: tokenId! })
  const { time } = JSON.parse(await cli('backup', 'create', backups, '--json', ...asAdmin(lost)))
  expect(await lost.json('/v1/admin/cluster')).toMatchObject({ lastBackupAt: time })
  expect((await lost.metrics()).get('cordillera_last_backup_timestamp_seconds')).toBe(Date.parse(time) / 1_000)
  await lost.kill()

  const { nodes } = await startCluster({ nodes: 3, initialRanges: 1, tls: true })
  expect(await cli('backup', 'restore', path, ...asAdmin(nodes[0]!))).toMatch(
    new RegExp(`2 entries written.*\n.*settings, role own, user ada.*\nLeft out token ${tokenId} .*\nTokens.*${time}`),
  )
  const after = asAda(nodes[1]!)
  expect(await after.get('ada/name')).toBe('Ada')
  await expect(after.get('bob/name')).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
  expect(JSON.stringify(await nodes[2]!.json('/v1/admin/settings'))).toContain('"watchHistoryMs":3600000')
})

test('a restore without the role admin ends the watches of its keys, and no others', async () => {
  const [backups, tokenFile] = ['backups', 'token'].map((name) => join(scratchDirectory(), name)) as [string, string]
  const node = (await startCluster({ nodes: 1, initialRanges: 1, tls: true })).nodes[0]!
  await changeAccess(node, { action: 'grant', role: 'own', access: 'write', keyspace: 'default', prefix: 'ada/' })
  await changeAccess(node, { action: 'set-user', user: 'ada', roles: ['own'] })
  writeFileSync(tokenFile, (await changeAccess(node, { action: 'create-token', user: 'ada' })).token!)
  const ada = closedAfterTest(connect(node.peerAddress, { tlsDir: join(node.certs!, 'client'), tokenFile }))
  const admin = closedAfterTest(connect(node.peerAddress, { tlsDir: join(node.certs!, 'admin') }))
  const keysUntil = async (prefix: string, since: number, last: string) => {
    const keys: string[] = []
    for await (const { events } of admin.watch({ prefix, since })) {
      keys.push(...events.map(({ key }) => key))
      if (keys.includes(last)) break
    }
    return keys
  }
  // This makes the cluster record, so that a version of the lost database seems to be its own.
  await admin.watch({ initial: true })[Symbol.asyncIterator]().next()

  const lost = closedAfterTest(open(scratchDirectory()))
  await lost.put('ada/saved', 'v')
  await lost.backup(backups)
  await lost.put('ada/lost', 'v')
  const since = (await lost.getEntry('ada/lost'))!.version
  await eventually('a later time', () => Date.now() > since / 1_000 + 1)

  await restore(backups, ada, { prefix: 'ada/' })
  await expect(keysUntil('ada/', since, 'ada/saved')).rejects.toMatchObject({ code: 'COMPACTED' })
  await admin.put('bob/name', 'Bob')
  expect(await keysUntil('bob/', since, 'bob/name')).toEqual(['bob/name'])
})

test("a restore without the role admin ends etcd's watches", { tags: 'nightly' }, async () => {
  const [backups, tokenFile] = ['backups', 'token'].map((name) => join(scratchDirectory(), name)) as [string, string]
  const node = (await startCluster({ nodes: 1, initialRanges: 1, tls: true, etcd: true })).nodes[0]!
  for (const keyspace of ['cordillera.etcd', 'cordillera.etcd-meta']) {
    await changeAccess(node, { action: 'grant', role: 'etcd', access: 'write', keyspace, all: true })
  }
  await changeAccess(node, { action: 'set-user', user: 'ada', roles: ['etcd'] })
  writeFileSync(tokenFile, (await changeAccess(node, { action: 'create-token', user: 'ada' })).token!)
  const ada = closedAfterTest(connect(node.peerAddress, { tlsDir: join(node.certs!, 'client'), tokenFile }))
  const etcd = etcdClient(node)
  await etcd.put('pod').value('1')
  await ada.backup(backups, { keyspace: 'cordillera.etcd' })
  await etcd.delete().key('pod')
  const watcher = await etcd.watch().key('pod').create()
  let endedBy: unknown
  watcher.on('error', (error) => {
    endedBy = error
  })

  await restore(backups, ada, { keyspace: 'cordillera.etcd', existing: 'replace' })
  expect(String(await eventually('the watch to end', () => endedBy))).toMatch(/cancel/i)
  expect(await etcd.get('pod')).toBe('1')
})

test('follow outlives a kill, and undoes a clear of one prefix while the rest stays live', async () => {
  const node = (await startCluster({ nodes: 1, initialRanges: 2 })).nodes[0]!
  const [backups, target] = [join(scratchDirectory(), 'backups'), ['--connect', node.peerAddress]]
  const events: { kind: string; upTo?: number }[] = []
  const follow = () => {
    const child = spawn(
      process.execPath,
      [bin, 'backup', 'follow', backups, '--json', '--interval', '100ms', ...target],
      {
        stdio: ['ignore', 'pipe', 'inherit'],
      },
    )
    createInterface(child.stdout).on('line', (line) => events.push(JSON.parse(line)))
    afterTest(() => void child.kill('SIGKILL'))
    return child
  }
  const db = closedAfterTest(connect(node.peerAddress))
  await db.batch(['order:1', 'user:1'].map((key) => ({ type: 'put', key, value: 'in the base', ttl: 60_000 })))
  const killed = follow()
  await eventually('a base', () => events.some(({ kind }) => kind === 'base'))
  killed.kill('SIGKILL')
  await once(killed, 'exit')
  await db.put('order:2', 'while follow was down')
  await db.touch('order:1', 3_600_000)
  const before = await db.entries({ prefix: 'order:' }).all()
  const newestMs = Math.max(...before.map(({ version }) => version)) / 1_000
  const at = await eventually('a later time', () => Date.now() > newestMs + 1 && new Date())
  await db.clear({ prefix: 'order:' })
  await db.put('user:1', 'live')
  const { version } = (await db.getEntry('user:1'))!
  const resumed = follow()
  await eventually('the log to catch up', () => events.some(({ upTo = 0 }) => upTo >= version))
  resumed.kill('SIGTERM')
  expect(await once(resumed, 'exit')).toEqual([0, null])
  expect(events.filter(({ kind }) => kind !== 'log')).toMatchObject([{ kind: 'base' }])

  const undo = [
    'backup',
    'restore',
    backups,
    '--at',
    at.toISOString(),
    '--prefix',
    'order:',
    '--existing',
    'replace',
    ...target,
  ]
  await expect(cli(...undo)).rejects.toMatchObject({ stderr: expect.stringContaining('--yes') })
  await cli(...undo, '--yes')
  const after = await db.entries({ prefix: 'order:' }).all()
  expect(after).toEqual(
    before.map((entry) => ({ ...entry, version: expect.toSatisfy((restored) => restored > version) })),
  )
  expect(await db.get('user:1')).toBe('live')
})

test('follow leaves the directory to the application, and waits through its restarts', async () => {
  const [data, backups] = [scratchDirectory(), scratchDirectory()]
  const db = closedAfterTest(open(data))
  await db.put('k', 'before')
  const args = [bin, 'backup', 'follow', backups, '--json', '--interval', '100ms', '--data', data]
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  afterTest(() => void child.kill('SIGKILL'))
  const events: { kind: string; upTo?: number }[] = []
  createInterface(child.stdout).on('line', (line) => events.push(JSON.parse(line)))
  await eventually('a base', () => events.some(({ kind }) => kind === 'base'))
  await db.close()
  const seen = events.length
  await eventually('follow to wait', () => events.slice(seen).some(({ kind }) => kind === 'held'))
  await db.open()
  await db.put('k', 'after')
  expect(db.getSync('k')).toBe('after')
  const { version } = (await db.getEntry('k'))!
  await eventually('the log to catch up', () => events.some(({ upTo = 0 }) => upTo >= version))
  await db.close()
  child.kill('SIGTERM')
  expect(await once(child, 'exit')).toEqual([0, null])
  expect(events.filter(({ kind }) => kind === 'gap')).toEqual([])
})

test('a sharer finishes its backup when the owner is killed', async () => {
  const [data, backups] = [scratchDirectory(), scratchDirectory()]
  const owner = fork(fileURLToPath(new URL('support/sharing-process.ts', import.meta.url)), [data])
  afterTest(() => void owner.kill('SIGKILL'))
  owner.send('open')
  await once(owner, 'message')
  const db = closedAfterTest(open(data))
  const write = (value: string) =>
    db.batch(Array.from({ length: 200 }, (_, i) => ({ type: 'put', key: `${i}`, value })))
  await write('old'.repeat(100))
  let overwritten: Promise<void> | undefined
  const onProgress = (): void => {
    overwritten ??= write('new').then(() => void owner.kill('SIGKILL'))
  }
  const { entries, path } = await db.backup(backups, { bytesPerSecMax: 40_000, onProgress })
  await overwritten
  expect([entries, owner.signalCode, readdirSync(backups).length]).toEqual([200, 'SIGKILL', 1])
  expect(
    await cli('backup', 'restore', path, '--data', data, '--keyspace', 'default', '--to-keyspace', 'then'),
  ).toContain('200 entries')
  const then = closedAfterTest(open(data, { keyspace: 'then' }))
  expect(new Set(await then.values().all())).toEqual(new Set(['old'.repeat(100)]))
})

test('SIGTERM ends a backup whose database does not answer', async () => {
  const [data, backups] = [scratchDirectory(), scratchDirectory()]
  const owner = fork(fileURLToPath(new URL('support/sharing-process.ts', import.meta.url)), [data])
  afterTest(() => void owner.kill('SIGKILL'))
  owner.send('open')
  await once(owner, 'message')
  owner.kill('SIGSTOP')
  const child = spawn(process.execPath, [bin, 'backup', 'create', backups, '--data', data], { stdio: 'ignore' })
  afterTest(() => void child.kill('SIGKILL'))
  await eventually('the command to ask for a socket', () => existsSync(join(data, 'run', 'knock')))
  child.kill('SIGTERM')
  expect(await once(child, 'exit')).toEqual([130, null])
})
