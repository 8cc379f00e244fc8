// `library/late-cluster.test.ts` has the long waits, in virtual time. These cases need real sockets.
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { connect } from 'cordillera'
import { expect, test } from 'vitest'
import { LocalCluster } from '../tools/local-cluster.ts'
import { afterTest, scratchDirectory } from './support/scratch.ts'

async function planCluster(tls: boolean) {
  const directory = scratchDirectory()
  const cluster = await LocalCluster.create({ directory, tls, nodes: 1, initialRanges: 1 })
  afterTest(() => cluster.close())
  return { directory, node: cluster.nodes[0]! }
}

function runScript(address: string, body: string) {
  const script = `import { connect } from 'cordillera'; const db = connect('${address}'); ${body}`
  return promisify(execFile)(process.execPath, ['--input-type=module', '-e', script], { timeout: 60_000 })
}

test('only a pending call keeps a script alive while its cluster is late', async () => {
  const { node } = await planCluster(false)
  const idle = runScript(node.peerAddress, 'await db.open(); console.log(db.status)')
  const failed = runScript(
    node.peerAddress,
    'await db.compactRange("a", "z").catch((e) => console.log(e.code, e.message))',
  )
  const waiting = runScript(
    node.peerAddress,
    'await db.put("k", "v"); console.log(await db.get("k")); await db.close()',
  )
  // A process that lingered until the deadlines of these calls would print the warning.
  const aborted = runScript(
    node.peerAddress,
    `await db.open()
    const options = { signal: AbortSignal.timeout(100) }
    const calls = [db.put('k', 'v', options), db.keys(options).all(), db.approximateSize('a', 'z', options)]
    for (const { reason } of await Promise.allSettled(calls)) console.log(reason.code)`,
  )
  let warnings = ''
  waiting.child.stderr!.on('data', (text) => {
    warnings += text
  })
  expect((await idle).stdout).toBe('open\n')
  expect((await failed).stdout).toMatch(`UNAVAILABLE no cluster node answers at ${node.peerAddress}: `)
  expect(await aborted).toEqual({ stdout: 'LEVEL_ABORTED\n'.repeat(3), stderr: '' })
  await expect.poll(() => warnings, { timeout: 25_000 }).toMatch(/CORDILLERA_WAITING.*ECONNREFUSED.*peer addresses/)
  node.start()
  expect((await waiting).stdout).toBe('v\n')
})

test('a late cluster serves a waiting backup, and its refusals reach the calls', async () => {
  const { directory, node } = await planCluster(true)
  const client = (certs?: string) => {
    const db = connect(node.peerAddress, { tlsDir: certs && join(directory, 'certs', certs) })
    afterTest(() => db.close())
    return db
  }
  const [admin, stranger, plain] = [client('admin'), client('client'), client()]
  await Promise.all([admin.open(), stranger.open(), plain.open()])
  const failuresOf = (db: typeof admin) =>
    Promise.all(
      [
        db.get('k'),
        db.sublevel('users').put('k', 'v'),
        db.batch([{ type: 'del', key: 'k' }]),
        db.keys().all(),
        db.transaction((tx) => tx.get('k')),
        db.watch().started,
        db.session().lock('l'),
        db.approximateSize('a', 'z'),
        db.presplit(['m']),
        db.backup(scratchDirectory()),
      ].map((call) => call.catch(({ code }) => code)),
    )
  const refusals = ['UNAUTHENTICATED', 'HANDSHAKE_REFUSED'].map((code) => Array(10).fill(code))
  const waiting = Promise.all([stranger, plain].map(failuresOf))
  const backup = admin.backup(scratchDirectory())
  node.start()
  expect((await backup).at).toBeGreaterThan(0)
  expect(await waiting).toEqual(refusals)
  expect(await Promise.all([stranger, plain].map(failuresOf))).toEqual(refusals)
  await expect(client('client').open()).rejects.toMatchObject({ cause: { code: 'UNAUTHENTICATED' } })
})
