import { spawnSync } from 'node:child_process'
import { chown, mkdtemp, readdir, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import type { StateEngine } from '@cordillera/storage'
import { ClassicLevel } from 'classic-level'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { DataDirectory } from './data-directory.js'

let root: string
const open: DataDirectory[] = []
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'cordillera-data-'))
})
afterEach(async () => {
  for (const directory of open.splice(0)) await directory.close()
  await rm(root, { recursive: true, force: true })
})

const owner = { http: '127.0.0.1:7070', peer: '127.0.0.1:7100' }
async function take(path: string): Promise<DataDirectory> {
  const directory = await DataDirectory.take(path, owner, async (location) => {
    const db = new ClassicLevel(location)
    await db.open()
    return db as unknown as StateEngine
  })
  open.push(directory)
  return directory
}

describe('a data directory', () => {
  it('is created with its subdirectories and without an identity', async () => {
    const directory = await take(join(root, 'new'))
    const lock = process.platform === 'linux' ? ['owner-lock'] : []
    expect((await readdir(join(root, 'new'))).sort()).toEqual(['log', ...lock, 'run', 'state'])
    expect(await directory.identityDisk.list()).toEqual([])
    expect(await directory.logDisk.list()).toEqual([])
  })

  it.runIf(process.geteuid?.() === 0)('refuses root if its store belongs to another user', async () => {
    await (await take(root)).close()
    await chown(join(root, 'state'), 54_321, 54_321)
    const before = await readdir(root, { recursive: true })
    await expect(take(root)).rejects.toMatchObject({
      code: 'DIRECTORY_INVALID',
      message: expect.stringContaining('user 54321'),
    })
    expect(await readdir(root, { recursive: true })).toEqual(before)
  })

  it.runIf(process.geteuid?.() === 0)('refuses root if it is empty and belongs to another user', async () => {
    await chown(root, 54_321, 54_321)
    await expect(take(root)).rejects.toMatchObject({ code: 'DIRECTORY_INVALID' })
    expect(await readdir(root)).toEqual([])
  })

  it.runIf(process.geteuid?.() === 0)('admits root on a volume that belongs to another user', async ({ skip }) => {
    if (spawnSync('mount', ['-t', 'tmpfs', '-o', 'uid=54321', 'tmpfs', root]).status !== 0) skip()
    try {
      await (await take(root)).close()
      await (await take(root)).close()
      expect(await readdir(root)).toContain('state')
    } finally {
      spawnSync('umount', ['--lazy', root])
    }
  })

  it('names the process that has locked it', async () => {
    await take(root)
    const refused = take(root)
    await expect(refused).rejects.toMatchObject({ code: 'DIRECTORY_IN_USE', details: { pid: process.pid, ...owner } })
    await expect(refused).rejects.toThrow(`process ${process.pid} on`)
  })

  it('stays locked if the owner file is missing or damaged', async () => {
    await take(root)
    await rm(join(root, 'run', 'owner'))
    await expect(take(root)).rejects.toThrow('another process')
    await writeFile(join(root, 'run', 'owner'), '{"pid":')
    await expect(take(root)).rejects.toThrow('another process')
  })

  it('can be taken once it is unlocked, despite a stale owner file', async () => {
    await take(root)
    await open.pop()!.close()
    await writeFile(join(root, 'run', 'owner'), JSON.stringify({ pid: process.pid }))
    await expect(take(root)).resolves.toBeInstanceOf(DataDirectory)
  })

  it('reports why it cannot be used', async () => {
    await writeFile(join(root, 'file'), 'x')
    await expect(take(join(root, 'file'))).rejects.toMatchObject({ code: 'DIRECTORY_INVALID' })
    const coded = new CordilleraError('CORRUPT')
    await expect(DataDirectory.take(join(root, 'new'), owner, () => Promise.reject(coded))).rejects.toBe(coded)
  })
})
