import assert from 'node:assert/strict'
import { type ChildProcess, execFile, fork } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { open as openFile } from 'node:fs/promises'
import { get } from 'node:http'
import { release, tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { ClassicLevel } from 'classic-level'
import {
  type Cordillera,
  type CordilleraError,
  connect,
  destroy,
  importLevel,
  type OpenOptions,
  open,
  restore,
} from 'cordillera'
import { bin, freePorts, LocalCluster } from '../../tools/local-cluster.ts'

/**
 * Checks the parts of the built package that depend on the operating system. They use no shell, no
 * signal but a kill, and no tool with a binary of its own, so any system's Node.js can run them.
 * `npm run nightly -- laptops` does that.
 */
console.log(`Node.js ${process.version} on ${process.platform} ${release()}`)

const TIMEOUT_MS = 600_000
const support = (name: string) => fileURLToPath(new URL(`../support/${name}`, import.meta.url))
const runNode = async (...args: string[]) => (await promisify(execFile)(process.execPath, args)).stdout

type Entry = [key: string, value: string]

interface CheckContext {
  directory: string
  after(cleanup: () => unknown): void
  signal: AbortSignal
}

/**
 * Gives the check a directory, and a way to register cleanups. The directory's name is like that of
 * a home directory at its worst, and too long for a socket.
 */
function check(name: string, run: (context: CheckContext) => Promise<void>) {
  test(name, { timeout: TIMEOUT_MS }, async (context) => {
    const directory = mkdtempSync(join(tmpdir(), `cordillera José 山 ${'x'.repeat(70)}-`))
    const cleanups: (() => unknown)[] = [() => rmSync(directory, { recursive: true, maxRetries: 5 })]
    context.after(async () => {
      for (const cleanup of cleanups.reverse()) await cleanup()
    })
    await run({ directory, after: (cleanup) => cleanups.push(cleanup), signal: context.signal })
  })
}

/** The check's timeout ends the wait. */
async function until(holds: () => boolean | Promise<boolean>, signal: AbortSignal) {
  while (!(await holds())) await pause(50, undefined, { signal })
}

async function kill(child: ChildProcess) {
  if (child.kill('SIGKILL')) await once(child, 'exit')
}

/** Starts a process that opens `path`. A command rejects if the process ends. */
function startSharer(path: string, after: CheckContext['after']) {
  const child = fork(support('sharing-process.ts'), [path], { execArgv: [] })
  after(() => kill(child))
  const exited = once(child, 'exit').then(([code]) => new Error(`the process ended with ${code}`))
  async function ask(command: string) {
    child.send(command)
    const answer = await Promise.race([once(child, 'message'), exited])
    if (answer instanceof Error) throw answer
  }
  return { child, ask }
}

async function withDatabase<Result>(
  path: string,
  options: OpenOptions<string, string>,
  use: (db: Cordillera) => Promise<Result>,
) {
  const db = open(path, options)
  try {
    await db.open()
    return await use(db)
  } finally {
    await db.close()
  }
}

const entriesOf = (path: string, options: OpenOptions<string, string> = {}) =>
  withDatabase(path, options, (db) => db.iterator().all())

/** Sorted entries that do not compress. */
function sampleEntries(count: number, valueBytes: number): Entry[] {
  const keyOf = (i: number) => `key-${String(i).padStart(6, '0')}`
  return Array.from({ length: count }, (_, i) => [keyOf(i), randomBytes(valueBytes / 2).toString('hex')])
}

const putsOf = (entries: Entry[]) => entries.map(([key, value]) => ({ type: 'put' as const, key, value }))

check("Level's suite passes", async ({ directory, signal }) => {
  const env = { ...process.env, TMPDIR: directory, TEMP: directory }
  const args = [support('abstract-level-suite.ts'), 'embedded']
  const { stdout } = await promisify(execFile)(process.execPath, args, { env, signal })
  const [, tests] = /^(\d+) tests, \d+ assertions, 0 failed/m.exec(stdout) ?? assert.fail(stdout)
  assert.ok(Number(tests) >= 1_400, stdout)
})

check('sharers take over from killed owners, and lose no write', async ({ directory, after }) => {
  const path = join(directory, 'data')
  const ownerPid = async () => {
    const error = await entriesOf(path, { exclusive: true }).then(
      () => assert.fail('the directory has no owner'),
      (error) => error,
    )
    assert.equal(error.cause.code, 'LEVEL_LOCKED')
    return Number(/process (\d+)/.exec(error.cause.message)![1])
  }
  // They race for a directory that does not exist yet.
  let sharers = Array.from({ length: 4 }, () => startSharer(path, after))
  const askAll = (command: string) => Promise.all(sharers.map(({ ask }) => ask(command)))
  await askAll('write')
  let increments = 0
  for (;;) {
    for (let i = 0; i < 3; i++) increments += (await askAll('increment')).length
    if (sharers.length === 2) break
    const pid = await ownerPid()
    await kill(sharers.find(({ child }) => child.pid === pid)!.child)
    sharers = sharers.filter(({ child }) => child.pid !== pid)
  }
  await askAll('close')
  assert.equal(await withDatabase(path, { valueEncoding: 'json' }, (db) => db.get('count')), increments)
})

check('a backup restores, also one that a command took beside the owner', async ({ directory }) => {
  const [path, backups] = [join(directory, 'data'), join(directory, 'backups')]
  const [first, second] = [join(directory, 'first'), join(directory, 'second')]
  const entries = sampleEntries(2_000, 1_000)
  await withDatabase(path, {}, async (db) => {
    await db.batch(putsOf(entries))
    await db.backup(backups)
    await restore(backups, first)
    await db.put('later', 'yes')
    await runNode(bin, 'backup', 'create', backups, '--data', path, '--keep', '1')
  })
  await runNode(bin, 'backup', 'verify', backups)
  await runNode(bin, 'backup', 'restore', backups, '--data', second)
  assert.equal(readdirSync(backups).length, 1)
  assert.deepEqual(await entriesOf(first), entries)
  assert.deepEqual(await entriesOf(second), [...entries, ['later', 'yes']])
})

check('a database is imported, compacted, verified, read and destroyed', async ({ directory }) => {
  const [source, path] = [join(directory, 'level'), join(directory, 'data')]
  const entries = sampleEntries(4_000, 10_000)
  const level = new ClassicLevel(source)
  await level.batch(putsOf(entries))
  await assert.rejects(importLevel(source, path), /is open/)
  await level.close()
  await importLevel(source, path)
  await withDatabase(path, {}, async (db) => {
    await db.clear({ gte: entries[1_000]![0] })
    await db.compactRange('a', 'z')
    await assert.rejects(destroy(path), { code: 'LEVEL_LOCKED' })
  })
  for (const options of [{ verifyTables: true }, { readOnly: true }]) {
    assert.deepEqual(await entriesOf(path, options), entries.slice(0, 1_000))
  }
  await destroy(path)
  assert.equal(existsSync(path), false)
})

check('a restore waits for a program that reads one of its files', async ({ directory, after, signal }) => {
  const [backups, path] = [join(directory, 'backups'), join(directory, 'restored')]
  await withDatabase(join(directory, 'data'), {}, async (db) => {
    await db.put('a', '1')
    await db.backup(backups)
  })
  // Like a virus scanner, this holds a new file for a moment. Windows cannot rename its folder then.
  const restoring = restore(backups, path)
  const identity = join(`${path}.restoring`, 'identity')
  await until(() => existsSync(identity) || existsSync(path), signal)
  const file = await openFile(identity).catch(() => undefined)
  after(() => file?.close())
  await Promise.race([restoring, pause(1_000)])
  await file?.close()
  await restoring
  assert.deepEqual(await entriesOf(path), [['a', '1']])
})

check('a database opens although a program reads its files', async ({ directory, after }) => {
  await withDatabase(directory, {}, (db) => db.put('a', '1'))
  // LevelDB replaces the first at every start, and the node the second.
  for (const name of ['state/CURRENT', 'identity']) {
    const file = await openFile(join(directory, name))
    after(() => file.close())
    const reading = entriesOf(directory)
    await Promise.race([reading, pause(1_000)])
    await file.close()
    assert.deepEqual(await reading, [['a', '1']])
  }
})

check('a cluster with TLS loses no acknowledged write to kills', async ({ directory, after, signal }) => {
  const cluster = await LocalCluster.create({ directory, initialRanges: 8, tls: true })
  after(() => cluster.close())
  // Wine loads modules slowly, so only the check's own timeout applies.
  function startNodes() {
    for (const node of cluster.nodes) if (!node.isRunning) node.start()
    return cluster.waitUntilReady(TIMEOUT_MS)
  }
  await startNodes()
  const addresses = cluster.nodes.map(({ peerAddress }) => peerAddress)
  const db = connect(addresses, { tlsDir: join(cluster.nodes[0]!.certs!, 'admin') })
  after(() => db.close())

  const acknowledged: string[] = []
  let isWriting = true
  after(() => {
    isWriting = false
  })
  const writers = Array.from({ length: 8 }, async () => {
    while (isWriting && !signal.aborted) {
      // Two keys are mostly in different ranges.
      const keys = [randomBytes(12).toString('base64url'), randomBytes(12).toString('base64url')]
      try {
        await db.batch(putsOf(keys.map((key) => [key, key])))
        acknowledged.push(...keys)
      } catch (error) {
        if (isWriting && !['UNAVAILABLE', 'OVERLOADED', 'OUTCOME_UNKNOWN'].includes((error as CordilleraError).code))
          throw error
      }
    }
  })
  function moreWrites() {
    const goal = acknowledged.length + 200
    return Promise.race([until(() => acknowledged.length >= goal, signal), ...writers])
  }

  for (const node of cluster.nodes) {
    await moreWrites()
    await node.kill()
    await moreWrites()
    await startNodes()
  }
  await moreWrites()
  await cluster.close()
  await startNodes()
  await moreWrites()
  isWriting = false
  await Promise.all(writers)
  assert.deepEqual(await db.getMany(acknowledged), acknowledged)
  assert.deepEqual(await cluster.nodes[0]!.stop(), { code: 0, signal: null })
})

check('the demo serves, and stops its nodes in order', async ({ directory, after, signal }) => {
  const ports = await freePorts(10)
  const flags = ['http', 'peer', 'etcd', 'console'].flatMap((name, i) => [`--${name}-port`, `${ports[3 * i]}`])
  const demo = fork(bin, ['demo', '--data', directory, ...flags], { execArgv: [], silent: true })
  after(() => kill(demo))
  let printed = ''
  for (const stream of [demo.stdout!, demo.stderr!]) {
    stream.on('data', (chunk) => {
      printed += chunk
    })
  }
  await until(() => printed.includes('Ctrl-C stops') || demo.exitCode !== null, signal)
  const [, url] = /Console: (\S+)/.exec(printed) ?? assert.fail(printed)
  // `fetch` cannot connect under Wine 8.
  const [page] = await once(get(url!, { agent: false }), 'response')
  assert.equal(page.resume().statusCode, 200)
  demo.disconnect()
  assert.deepEqual(await once(demo, 'exit'), [0, null])
  for (const number of [1, 2, 3]) {
    assert.match(readFileSync(join(directory, `node-${number}.log`), 'utf8'), /"event":"stopped"/)
  }
})
