import { fstatSync, fsync, mkdirSync, readdirSync } from 'node:fs'
import * as files from 'node:fs/promises'
import { dirname, join, relative, resolve } from 'node:path'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { ClassicLevelEngine } from '../leveldb/classic-level-engine.js'
import { copyDatabase } from '../leveldb/copy-database.js'
import { markRetiring } from '../machine/stores.js'
import { DataDirectory } from '../startup/data-directory.js'
import { scratchPath } from '../testing/scratch-path.js'
import { createCertificates } from '../tls/ca-directory.js'
import { FileSystemDisk, makeDirectory } from './file-system-disk.js'

vi.mock('node:fs', { spy: true })
vi.mock('node:fs/promises', { spy: true })
// The spy replaces the function in the module itself, so this must run first.
const { open } = vi.hoisted(() => ({ ...process.getBuiltinModule('node:fs/promises') }))

let root: string
/** The entries that each directory had at its last sync, by its path from `root`. */
let durable: Record<string, string[]>

beforeEach(() => {
  root = dirname(scratchPath())
  durable = {}
  const paths = new Map<number, string>()
  vi.mocked(files.open).mockImplementation(async (path, ...rest) => {
    const handle = await open(path, ...rest)
    paths.set(handle.fd, resolve(`${path}`))
    return handle
  })
  vi.mocked(fsync).mockImplementation((fd, done) => {
    const path = paths.get(fd)
    if (path && fstatSync(fd).isDirectory()) durable[relative(root, path) || '.'] = readdirSync(path)
    done(null)
  })
})

// Windows cannot sync a directory.
describe.skipIf(process.platform === 'win32')('new directories survive a power failure', () => {
  it.each<[string, (path: string) => Promise<unknown>]>([
    ['a disk', (path) => FileSystemDisk.open(path)],
    ['a relative path', (path) => FileSystemDisk.open(`./${relative('.', path)}/`)],
    ['a retiring store', markRetiring],
    ['certificates', (path) => createCertificates(path, { days: 1 })],
    ['a repaired database', async (path) => (await ClassicLevelEngine.repair(path, async () => {})).close()],
  ])('all new parents of %s are synced', async (_, create) => {
    await create(join(root, 'a', 'b', 'c'))
    expect(durable).toMatchObject({ '.': ['a'], a: ['b'], 'a/b': ['c'] })
  })

  it('a directory that has no new entry is not synced', async () => {
    mkdirSync(join(root, 'a'))
    await makeDirectory(join(root, 'a'))
    await makeDirectory(join(root, 'a', 'b'))
    expect(durable).toEqual({ a: ['b'] })
  })

  it('the parent of the copy of a damaged database is synced', async () => {
    mkdirSync(join(root, 'state'))
    await copyDatabase(join(root, 'state'))
    expect(durable['.']).toHaveLength(2)
  })

  it('the parent of a replaced state database is synced', async () => {
    const directory = await DataDirectory.take(root, { http: '', peer: '' }, ClassicLevelEngine.open)
    await directory.openEngine({ replace: true })
    await directory.close()
    expect(durable['.']).toContain('state')
  })
})
