import { existsSync, mkdirSync, readdirSync, renameSync, rmSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { type OpenOptions, open } from './open.js'

/** A second copy of the package, as after a hot reload. It can only use the socket. */
vi.resetModules()
const { open: openInCopy } = await import('./open.js')

async function opened(create: typeof open, location: string, options?: OpenOptions<string, string>) {
  const db = create(location, options)
  onTestFinished(() => db.close())
  await db.open()
  return db
}

it('keeps snapshots, iterators and transactions through a takeover', async () => {
  const location = scratchPath('a long path '.repeat(20))
  const owner = await opened(open, location)
  const db = await opened(openInCopy, location)
  const keys = Array.from({ length: 3_000 }, (_, i) => `${i}`)
  await owner.batch(keys.map((key) => ({ type: 'put', key, value: 'old' })))
  const [snapshot, iterator] = [db.snapshot(), db.values()]
  await iterator.next()
  await owner.batch(keys.map((key) => ({ type: 'put', key, value: 'new' })))
  let runs = 0
  await db.transaction(async (tx) => {
    runs++
    const before = await tx.get('1')
    await owner.close()
    await tx.put('1', `${before} ${await tx.get('2')}`)
  })
  expect([runs, await db.get('1'), await db.get('1', { snapshot })]).toEqual([1, 'new new', 'old'])
  expect(await iterator.all()).toEqual(keys.slice(1).map(() => 'old'))
  expect([await db.count({ prefix: '2' }), await db.count({ snapshot })]).toEqual([1_111, 3_000])
  await owner.open()
  const large = 'x'.repeat(1 << 20)
  await owner.put('large', large)
  expect((await owner.get('large')) === large).toBe(true)
})

it('compacts and measures through a takeover', async () => {
  const owner = await opened(open, scratchPath())
  const db = await opened(openInCopy, owner.location)
  await db.put('b', '1')
  await owner.close()
  await db.compactRange('a', 'z')
  expect(await db.approximateSize('x', 'z')).toBe(0)
})

it('refuses verifyTables unless it starts the node', async () => {
  const owner = await opened(open, scratchPath(), { verifyTables: true })
  for (const create of [open, openInCopy]) {
    const cause = { code: 'LEVEL_LOCKED', message: expect.stringContaining('"verifyTables"') }
    await expect(opened(create, owner.location, { verifyTables: true })).rejects.toMatchObject({ cause })
    await (await opened(create, owner.location)).close()
  }
  await owner.close()
  await opened(openInCopy, owner.location, { verifyTables: true })
})

it("follows the owner's compression, and its own after a takeover", async () => {
  const owner = await opened(open, scratchPath())
  const db = await opened(openInCopy, owner.location, { compression: false })
  const sizeOfNew = async (key: string): Promise<number> => {
    await db.batch(Array.from({ length: 100 }, (_, i) => ({ type: 'put', key: key + i, value: 'x'.repeat(10_000) })))
    await db.compactRange(key, `${key}z`)
    return db.approximateSize(key, `${key}z`)
  }
  expect(await sizeOfNew('a')).toSatisfy((bytes) => bytes > 0 && bytes < 2e5)
  await owner.close()
  expect(await sizeOfNew('b')).toBeGreaterThan(9e5)
})

it('answers although the application blocks every turn', async () => {
  const owner = await opened(open, scratchPath())
  const db = await opened(openInCopy, owner.location)
  await db.put('a', '1')
  const busy = setInterval(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 600))
  onTestFinished(() => clearInterval(busy))
  expect(await db.get('a')).toBe('1')
})

it('has a socket only while it is shared, and only for this user', async () => {
  const location = scratchPath()
  const sharing = join(location, 'run', 'sharing')
  const owner = await opened(open, location)
  expect(existsSync(sharing)).toBe(false)
  for (let i = 0; i < 2; i++) {
    rmSync(sharing, { recursive: true, force: true })
    await (await opened(openInCopy, location)).close()
    const { mode } = statSync(sharing)
    if (process.platform !== 'win32') expect(mode & 0o777).toBe(0o700)
  }
  await owner.close()
  expect(existsSync(sharing)).toBe(false)
})

it('applies createIfMissing and errorIfExists through the socket', async () => {
  const location = scratchPath()
  await opened(open, location)
  await opened(openInCopy, location, { keyspace: 'new' })
  const again = opened(open, location, { keyspace: 'new', errorIfExists: true })
  await expect(again).rejects.toMatchObject({ cause: { code: 'LEVEL_EXISTS' } })
  const absent = opened(openInCopy, location, { keyspace: 'absent', createIfMissing: false })
  await expect(absent).rejects.toMatchObject({ cause: { code: 'LEVEL_MISSING' } })
})

it.each([true, false])('refuses to share if one side is exclusive (the owner: %s)', async (exclusive) => {
  const location = scratchPath()
  await opened(open, location, { exclusive })
  const cause = { code: 'LEVEL_LOCKED', message: expect.stringContaining(`process ${process.pid}`) }
  for (const create of [open, openInCopy]) {
    await expect(opened(create, location, { exclusive: !exclusive })).rejects.toMatchObject({ cause })
  }
})

/** The open database may create a file meanwhile, and the retries of `rmSync` would not see it. */
function removeTree(path: string): void {
  while (existsSync(path)) {
    try {
      rmSync(path, { recursive: true, force: true })
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOTEMPTY') throw error
    }
  }
}

const removals = {
  deleted: removeTree,
  moved: (path: string) => renameSync(path, `${path}-moved`),
  emptied: (path: string) => {
    for (const name of readdirSync(path)) removeTree(join(path, name))
  },
}

it.for(Object.entries(removals))('starts afresh after the open directory was %s', async ([, remove], { skip }) => {
  skip(process.platform === 'win32', 'Windows cannot remove an open database')
  const location = scratchPath()
  const stale = [await opened(open, location), await opened(openInCopy, location)]
  await stale[0]!.put('old', '1')
  remove(location)
  const db = await opened(open, location)
  await db.put('new', '1')
  for (const old of stale) {
    await expect(old.put('lost', '1')).rejects.toThrow('was deleted or moved')
    await old.close()
  }
  await db.close()
  await db.open()
  expect(await db.keys().all()).toEqual(['new'])
})

it('acknowledges no write into a deleted directory', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows cannot remove an open database')
  const db = await opened(open, scratchPath())
  removals.deleted(db.location)
  await expect(db.put('lost', '1')).rejects.toThrow('was deleted or moved')
  await db.close()
  expect(existsSync(db.location)).toBe(false)
})

it('acknowledges no write after the directory was replaced, as by a restore', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows cannot remove an open database')
  const db = await opened(open, scratchPath())
  removals.deleted(db.location)
  mkdirSync(join(db.location, 'log'), { recursive: true })
  await expect(db.put('lost', '1')).rejects.toThrow('was deleted or moved')
})
