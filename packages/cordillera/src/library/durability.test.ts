import type { Cordillera } from '@cordillera/database'
import { CordilleraNode } from '@cordillera/node'
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { connect } from './connect.js'
import { open } from './open.js'
import { startStandaloneNode } from './standalone-node.js'

/** The simulator checks the guarantees of a sync. These tests check which calls wait for one. */
type Options = { sync?: boolean }
const PUT = { type: 'put', key: 'k', value: 'v' } as const
const WRITES: Record<string, (db: Cordillera, options: Options) => Promise<unknown>> = {
  put: (db, options) => db.put('k', 'v', options),
  touch: (db, options) => db.touch('k', 60_000, options),
  update: (db, options) => db.update('k', () => 'v', options),
  del: (db, options) => db.del('k', options),
  'del with onVersion': (db, options) => db.del('k', { ...options, onVersion: () => {} }),
  add: (db, options) => db.add('n', 1, options),
  batch: (db, options) => db.batch([PUT], options),
  'operation of a batch': (db, options) => db.batch([{ ...PUT, ...options }]),
  'chained batch': (db, options) => db.batch().put('k', 'v').write(options),
  sublevel: (db, options) => db.sublevel('s').put('k', 'v', options),
  'batch of a sublevel': (db, options) => db.sublevel('s').batch([PUT], options),
  transaction: (db, options) => db.transaction((tx) => tx.put('k', 'v'), options),
  'put in a transaction': (db, options) => db.transaction((tx) => tx.put('k', 'v', options)),
  'del in a transaction': (db, options) => db.transaction((tx) => tx.sublevel('s', {}).del('x', options)),
  'clear of a sublevel': (db, options) => db.sublevel('s').clear(options),
  clear: (db, options) => db.clear(options),
}

afterEach(() => void vi.restoreAllMocks())

async function waitsForSync(call: () => Promise<unknown>): Promise<boolean> {
  const sync = vi.spyOn(CordilleraNode.prototype, 'sync').mockClear()
  await call()
  return sync.mock.settledResults.some(({ type }) => type === 'fulfilled')
}

async function syncedWrites(db: Cordillera, options: Options): Promise<string[]> {
  const names: string[] = []
  for (const [name, write] of Object.entries(WRITES)) if (await waitsForSync(() => write(db, options))) names.push(name)
  return names
}

async function opened(path: string, options: Options = {}): Promise<Cordillera> {
  const db = open(path, options)
  onTestFinished(() => db.close())
  await db.open()
  return db
}

describe.each(['in the same thread', 'behind a socket'])('with an owner %s that skips syncs', (where) => {
  async function ownedPath(): Promise<string> {
    const path = scratchPath()
    if (where === 'in the same thread') await opened(path, { sync: false })
    else onTestFinished((await startStandaloneNode(path, { isShared: true, skipsSyncs: true })).stop)
    return path
  }

  it('waits for a sync only on request, in a backup, and in close()', async () => {
    const db = await opened(await ownedPath(), { sync: false })
    expect(await syncedWrites(db, {})).toEqual([])
    expect(await syncedWrites(db, { sync: true })).toEqual(Object.keys(WRITES))
    expect(await waitsForSync(() => db.sublevel('s').batch([], { sync: true }))).toBe(true)
    expect(await waitsForSync(() => db.batch().write({ sync: true }))).toBe(true)
    expect(await waitsForSync(() => db.backup(scratchPath()))).toBe(true)
    expect(await waitsForSync(() => db.close())).toBe(true)
  })

  it('closes without a sync if it has only read', async () => {
    const db = await opened(await ownedPath(), { sync: false })
    await db.close()
    await db.open()
    expect(await waitsForSync(() => db.close())).toBe(false)
  })

  it('keeps a database durable that was opened without the option', async () => {
    const db = await opened(await ownedPath())
    expect(await syncedWrites(db, { sync: false })).toEqual(Object.keys(WRITES))
    expect(await waitsForSync(() => db.session().lock('job'))).toBe(true)
  })
})

it('reports an unknown outcome if the sync after a write fails', async () => {
  const db = await opened(scratchPath(), { sync: false })
  vi.spyOn(CordilleraNode.prototype, 'sync').mockRejectedValueOnce(new Error('EIO'))
  await expect(db.put('k', 'v', { sync: true })).rejects.toMatchObject({ code: 'OUTCOME_UNKNOWN' })
})

it('syncs when the process is about to exit, and leaves no listener behind', async () => {
  const others = process.listeners('beforeExit')
  const db = await opened(scratchPath(), { sync: false })
  const sync = vi.spyOn(CordilleraNode.prototype, 'sync')
  process.listeners('beforeExit').find((listener) => !others.includes(listener))!(0)
  expect(sync).toHaveBeenCalledOnce()
  await db.close()
  expect(process.listeners('beforeExit')).toEqual(others)
})

it.each([
  ['a member', () => open('unused', { sync: false, peer: '127.0.0.1:1' })],
  ['connect()', () => connect('127.0.0.1:1', { sync: false } as object)],
  ['a database in memory', () => open(':memory:', { sync: true })],
  ['another type', () => open('unused', { sync: 'no' as never })],
])('refuses the option for %s', (_, create) => {
  expect(create).toThrow(expect.objectContaining({ code: 'BAD_REQUEST', message: expect.stringContaining('"sync"') }))
})
