import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { type OpenOptions, open } from '../index.js'
import { scratchPath } from '../testing/scratch-path.js'
import { withOptionNames } from './option-names.js'
import { waitLogger } from './wait-warnings.js'

function opened(location: string, options?: OpenOptions<string, string>) {
  const db = open(location, options)
  onTestFinished(() => db.close())
  return db
}

const ANY_PORT = '127.0.0.1:0'

it.each([
  [{ peer: ANY_PORT, http: ANY_PORT }, 'pass "init" to create a cluster, or "join" to join one'],
  [{ initialNodes: 3 }, '"initialNodes" needs "init"'],
  [{ peer: '192.0.2.1:7100' }, '--host 192.0.2.1" once for the cluster, then set "tlsDir"'],
])('the error of open() with %o names options instead of flags', async (options, text) => {
  const opening = async () => opened(scratchPath(), options).put('a', '1')
  await expect(opening()).rejects.toThrow(text)
})

it('open() names the option whose port is taken', async () => {
  const server = createServer().listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const peer = `127.0.0.1:${(server.address() as AddressInfo).port}`
  const db = opened(scratchPath(), { peer, http: ANY_PORT, init: true })
  await expect(db.put('a', '1')).rejects.toThrow('choose another "peer"')
})

it('the warning of a waiting open() names options too', () => {
  const emitWarning = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  onTestFinished(() => emitWarning.mockRestore())
  waitLogger.warn('waiting-for-cluster', { reason: 'start one with --init' })
  expect(emitWarning.mock.calls[0]![0]).toContain('start one with "init"')
})

it('quoted commands, paths and flags without an option stay as they are', () => {
  const message = '/a/b--init /--join holds stores; run "cordillera start --peer a:1" with --processes 2'
  expect(withOptionNames(message)).toBe(message)
})

it('an error about an entry names its key', async () => {
  const db = opened(':memory:')
  await db.put('large', 'x'.repeat(4_097))
  const naming = (code: string, key: string) => ({
    code,
    message: expect.stringContaining(`"${key}"`),
    details: { key },
  })
  await expect(db.add('large')).rejects.toMatchObject(naming('NOT_AN_INTEGER', 'large'))
  await expect(db.touch('large', 1_000)).rejects.toMatchObject(naming('VALUE_TOO_LARGE', 'large'))
  await expect(db.sublevel('s').touch('absent', 1_000)).rejects.toMatchObject(naming('KEY_NOT_FOUND', '!s!absent'))
})

it('the stack of a failed write names the function that awaited it', async () => {
  const db = opened(':memory:')
  const sublevel = db.sublevel('s')
  await Promise.all([db.put('k', 'text'), sublevel.put('k', 'text')])
  const writes = [
    () => db.put('k', '2', { ifVersion: 0 }),
    () => db.del('k', { ifVersion: 0 }),
    () => sublevel.put('k', '2', { ifVersion: 0 }),
    () => db.add('k'),
    () => db.touch('absent', 1_000),
    () => db.batch([{ type: 'put', key: 'k', value: '2', ifVersion: 0 }]),
    () => db.batch().put('k', '2', { ifVersion: 0 }).write(),
  ]
  async function applicationCode(write: () => Promise<unknown>): Promise<void> {
    await write()
  }
  for (const write of writes) {
    expect(await applicationCode(write).catch((error) => error.stack), String(write)).toContain('applicationCode')
  }
})

it('two databases of one directory conflict in one keyspace, but not across keyspaces', async () => {
  const path = scratchPath()
  const [db, same, other] = [opened(path), opened(path), opened(path, { keyspace: 'other' })]
  const writingThrough = (second: typeof db) =>
    db.transaction((tx) => second.put('k', 'second').then(() => tx.put('k', 'first')))
  await expect(writingThrough(same)).rejects.toThrow('write through tx')
  await writingThrough(other)
})
