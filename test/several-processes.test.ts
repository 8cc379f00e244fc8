import { type ChildProcess, execFile, fork, spawnSync } from 'node:child_process'
import { type EventEmitter, once } from 'node:events'
import { cpSync, readdirSync, readFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { extname, join } from 'node:path'
import { promisify } from 'node:util'
import { Worker } from 'node:worker_threads'
import { open } from 'cordillera'
import { expect, test } from 'vitest'
import { afterTest, scratchDirectory } from './support/scratch.ts'

const SCRIPT = new URL('support/sharing-process.ts', import.meta.url)

async function run(other: ChildProcess | Worker, command: string): Promise<unknown> {
  if (other instanceof Worker) other.postMessage(command)
  else other.send(command)
  return new Promise((resolve, reject) => {
    const events: EventEmitter = other
    events.once('message', resolve).once('exit', (code) => reject(new Error(`exit code ${code} during "${command}"`)))
  })
}

async function startProcess(location: string): Promise<ChildProcess> {
  const child = fork(SCRIPT, [location], { execArgv: [] })
  const exited = once(child, 'exit')
  afterTest(async () => {
    child.kill('SIGKILL')
    await exited
  })
  await run(child, 'open')
  return child
}

function openHere(location: string) {
  const db = open<string, number>(location, { valueEncoding: 'json' })
  afterTest(() => db.close())
  return db
}

test('writes have one effect while one owner after another is killed', async () => {
  const location = scratchDirectory()
  const alive = new Set(await Promise.all([1, 2, 3, 4].map(() => startProcess(location))))
  for (const child of alive) await run(child, 'write')
  while (alive.size > 1) {
    const { pid } = JSON.parse(readFileSync(join(location, 'run', 'owner'), 'utf8'))
    const owner = [...alive].find((child) => child.pid === pid)!
    alive.delete(owner)
    owner.kill('SIGKILL')
    await Promise.all([...alive].map((child) => run(child, 'increment')))
  }
  for (const child of alive) await run(child, 'close')
  expect(await openHere(location).get('count')).toBe(3 + 2 + 1)
})

test('no file in a shared directory has an ending that watchers follow', async () => {
  const location = scratchDirectory()
  await startProcess(location)
  await openHere(location).put('count', 1)
  const endings = new Set(readdirSync(location, { recursive: true, encoding: 'utf8' }).map((name) => extname(name)))
  expect(['', '.ldb', '.log', '.next', '.old', '.sock']).toEqual(expect.arrayContaining([...endings]))
})

test('a sharer says which stopped owner it waits for, and goes on with it', { tags: 'nightly' }, async () => {
  const location = scratchDirectory()
  const owner = await startProcess(location)
  const db = openHere(location)
  await db.open()
  owner.kill('SIGSTOP')
  const written = db.put('count', 1)
  const [warning] = await once(process, 'warning')
  owner.kill('SIGCONT')
  expect(warning).toMatchObject({
    code: 'CORDILLERA_WAITING',
    message: expect.stringContaining(`process ${owner.pid} `),
  })
  await written
})

test('an owner that is done exits, although others keep it busy', async () => {
  const location = scratchDirectory()
  const owner = await startProcess(location)
  const others = await Promise.all([1, 2, 3].map(() => startProcess(location)))
  await run(owner, 'slowDisk')
  for (const other of others) await run(other, 'flood')
  await run(owner, 'increment')
  owner.disconnect()
  expect(await once(owner, 'exit')).toEqual([0, null])
  for (const other of others) await run(other, 'close')
})

test('workers of node:cluster share a directory, and exit without closing it', async () => {
  const location = scratchDirectory()
  const primary = await startProcess(location)
  await run(primary, 'close')
  expect(await run(primary, 'cluster')).toEqual([0, 0, 0])
  expect(await openHere(location).get('count')).toBe(30)
})

test('the lock outlasts a second thread, a terminated thread and a copy of its file', async () => {
  const location = scratchDirectory()
  const worker = new Worker(SCRIPT, { argv: [location], execArgv: [] })
  await run(worker, 'increment')
  await run(worker, 'write')
  const db = openHere(location)
  expect(await db.get('count')).toBe(1)
  await Promise.all([worker.terminate(), db.put('count', 2)])
  await db.put('count', 3)
  cpSync(join(location, 'state', 'LOCK'), join(scratchDirectory(), 'LOCK'))
  await run(await startProcess(location), 'increment')
  expect(await db.get('count')).toBe(4)
})

test('a sharer takes over from a thread whose descriptors are not tracked, as in a pino transport', async ({
  skip,
}) => {
  if (process.platform !== 'linux') skip('other systems lock a bare descriptor')
  const location = scratchDirectory()
  const worker = new Worker(SCRIPT, { argv: [location], execArgv: [], trackUnmanagedFds: false })
  await run(worker, 'increment')
  const db = openHere(location)
  await db.open()
  await worker.terminate()
  expect(await db.get('count')).toBe(1)
})

test('an owner that has read its files keeps them against another container', async ({ skip }) => {
  const container = ['--map-root-user', '--net']
  if (spawnSync('unshare', [...container, 'true']).status !== 0) skip('needs network namespaces')
  const location = scratchDirectory()
  const db = openHere(location)
  await db.put('count', 1)
  for (const folder of ['owner-lock', 'state']) readFileSync(join(location, folder, 'LOCK'))
  const program = `
    const db = require('cordillera').open(process.argv[1], { valueEncoding: 'json' })
    db.put('count', 2).then(() => db.close())`
  await promisify(execFile)('unshare', [...container, process.execPath, '-e', program, location])
  expect(await db.get('count')).toBe(2)
})

test('a process that restarts with execve does not wait for itself', async ({ skip }) => {
  if (process.platform !== 'linux') skip('needs Linux')
  const program = `
    const [location, again] = process.argv.slice(1)
    const restart = () => process.execve(process.execPath, [process.execPath, ...process.execArgv, location, 'again'])
    require('cordillera').open(location, { exclusive: true }).put('a', 'b').then(again ? () => console.log('written') : restart)`
  const { stdout } = await promisify(execFile)(process.execPath, ['-e', program, scratchDirectory()])
  expect(stdout).toBe('written\n')
})

test('a directory that was deleted under another process opens empty', async () => {
  const location = join(scratchDirectory(), 'db')
  const other = await startProcess(location)
  await run(other, 'increment')
  // The owner may create a file meanwhile.
  await rm(location, { recursive: true, maxRetries: 5 })
  const db = openHere(location)
  await db.put('new', 1)
  await run(other, 'close')
  await db.close()
  expect(await openHere(location).keys().all()).toEqual(['new'])
})
