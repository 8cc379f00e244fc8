import { createHash } from 'node:crypto'
import {
  cpSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  truncateSync,
} from 'node:fs'
import { join } from 'node:path'
import { DEFAULT_KEYSPACE, keyspacePrefix } from '@cordillera/ranges'
import { expect, it, onTestFinished } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { type OpenOptions, open } from './open.js'
import { ReadOnlyStore } from './read-only-store.js'
import { restore } from './restore.js'
import { startReadOnlyNode } from './volatile-nodes.js'

function opened(path: string, options: OpenOptions<string, string> = {}) {
  const db = open(path, options)
  onTestFinished(() => db.close())
  return db
}

async function filled(): Promise<string> {
  const path = scratchPath()
  // The second opening turns LevelDB's log into a table.
  for (const key of ['a', 'b']) {
    const db = open(path)
    await db.put(key, '1')
    await db.close()
  }
  return path
}

function describeFiles(path: string): unknown[] {
  return ['.', ...readdirSync(path, { recursive: true, encoding: 'utf8' })].sort().map((name) => {
    const stats = lstatSync(join(path, name))
    const bytes = stats.isFile() ? readFileSync(join(path, name)) : ''
    return [name, stats.ctimeMs, createHash('sha1').update(bytes).digest('hex')]
  })
}

const failureOf = (call: Promise<unknown>) => call.then(String, (error) => error.code)
const causeOf = (call: Promise<unknown>) => call.then(String, (error) => error.cause?.code)

it('sees the writes that are only in the Raft log, backs them up, and changes no file', async () => {
  const [path, crashed, backups] = [await filled(), scratchPath(), scratchPath()]
  const writer = opened(path)
  await writer.open()
  await writer.batch().del('a').put('c', '3').write()
  // The event loop stands still during the copy, so this is what a kill would leave.
  cpSync(path, crashed, { recursive: true })
  const before = describeFiles(crashed)
  const readers = [opened(crashed, { readOnly: true }), opened(crashed, { readOnly: true })]
  for (const reader of readers) {
    expect([await reader.keys().all(), await reader.count()]).toEqual([['b', 'c'], 2])
    expect([await reader.get('a'), reader.getSync('c')]).toEqual([undefined, '3'])
    expect(await reader.transaction((tx) => tx.get('b'), { isolation: 'serializable' })).toBe('1')
  }
  expect((await readers[0]!.mirror()).size).toBe(2)
  await readers[0]!.backup(backups)
  for (const reader of readers) await reader.close()
  expect(describeFiles(crashed)).toEqual(before)
  const restored = opened(':memory:')
  await restore(backups, restored)
  expect(await restored.keys().all()).toEqual(['b', 'c'])
})

it.skipIf(process.platform === 'win32')('a directory of symbolic links can be read, but not written', async () => {
  const [path, links] = [await filled(), scratchPath()]
  for (const name of ['.', ...readdirSync(path, { recursive: true, encoding: 'utf8' }).sort()]) {
    if (lstatSync(join(path, name)).isDirectory()) mkdirSync(join(links, name))
    else symlinkSync(join(path, name), join(links, name))
  }
  const before = describeFiles(path)
  const cause = { code: 'DIRECTORY_INVALID', message: expect.stringContaining('is a symbolic link') }
  await expect(opened(links).open()).rejects.toMatchObject({ cause })
  expect(await opened(links, { readOnly: true }).keys().all()).toEqual(['a', 'b'])
  expect(describeFiles(path)).toEqual(before)
})

it('refuses every kind of write with LEVEL_READONLY', async () => {
  const [db, backups] = [opened(await filled(), { readOnly: true }), scratchPath()]
  await db.backup(backups)
  const writes = [
    () => db.put('a', '2'),
    () => db.del('a'),
    () => db.batch().put('a', '2').write(),
    () => db.sublevel('s').put('a', '2'),
    () => db.add('a'),
    () => db.touch('a', 1_000),
    () => db.update('a', () => '2'),
    () => db.clear({ prefix: 'absent' }),
    () => db.transaction((tx) => tx.put('a', '2')),
    () => db.compactRange('a', 'z'),
    () => db.presplit(['b']),
    () => db.session().put('a', '2'),
    () => db.session().lock('name'),
    () => restore(backups, db, { toKeyspace: 'other', keyspace: 'default' }),
  ]
  for (const write of writes) expect(await failureOf(write()), String(write)).toBe('LEVEL_READONLY')
  expect(await db.values().all()).toEqual(['1', '1'])
})

it('stops reading as soon as a writer opens the directory, until it is opened again', async () => {
  const path = await filled()
  const reader = opened(path, { readOnly: true })
  await reader.open()
  const [iterator, snapshot] = [reader.iterator(), reader.snapshot()]
  const writer = opened(path)
  await writer.put('a', '2')
  const reads = [reader.get('a'), reader.getMany(['a', 'b']), iterator.all(), (async () => reader.getSync('a'))()]
  expect(await Promise.all(reads.map(failureOf))).toEqual(['CLOSED', 'CLOSED', 'CLOSED', 'CLOSED'])
  expect(await failureOf(reader.count({ snapshot }))).toBe('CLOSED')
  await reader.close()
  expect(await causeOf(reader.open())).toBe('LEVEL_LOCKED')
  await writer.close()
  await reader.open()
  expect(await reader.get('a')).toBe('2')
})

it('stops the direct reads of a large transaction too', async () => {
  const path = await filled()
  const backend = await startReadOnlyNode(path, { memoryMiB: 16 })
  onTestFinished(() => backend.stop())
  const { transactions } = new ReadOnlyStore(backend, async () => {})
  const key = `${keyspacePrefix(DEFAULT_KEYSPACE)}a`
  const { version } = await transactions.openSnapshot()
  const found = await transactions.get(key, version)
  expect(transactions.tryGetSync!(key, version)).toMatchObject({ version: found!.version })
  await opened(path).open()
  expect(transactions.tryGetSync!(key, version)).toBe('deferred')
  expect(await failureOf(transactions.get(key, version))).toBe('CLOSED')
})

it('creates nothing, and reports damage without repairing it', async () => {
  const path = await filled()
  expect(await causeOf(open(join(path, 'absent'), { readOnly: true }).open())).toBe('LEVEL_MISSING')
  expect(existsSync(join(path, 'absent'))).toBe(false)
  expect(await causeOf(open(path, { readOnly: true, keyspace: 'absent' }).open())).toBe('LEVEL_MISSING')
  const state = join(path, 'state')
  truncateSync(join(state, readdirSync(state).find((name) => name.endsWith('.ldb'))!), 10)
  const before = describeFiles(path)
  expect(await causeOf(open(path, { readOnly: true }).open())).toBe('STATE_DAMAGED')
  expect(describeFiles(path)).toEqual(before)
  rmSync(state, { recursive: true })
  expect(await causeOf(open(path, { readOnly: true }).open())).toBe('STATE_DAMAGED')
})

it('refuses options that need to write', async () => {
  for (const other of [{ exclusive: true }, { createIfMissing: true }, { acceptDamage: true }, { init: true }]) {
    expect(() => open('unused', { readOnly: true, ...other })).toThrow('cannot be combined with readOnly')
  }
  const db = opened(await filled())
  await db.close()
  expect(await causeOf(db.open({ readOnly: true } as never))).toBe('BAD_REQUEST')
})
