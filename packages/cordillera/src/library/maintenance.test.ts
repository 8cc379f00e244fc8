import { existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { lockDirectory } from '@cordillera/runtime'
import { expect, it } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { destroy, repair } from './maintenance.js'
import { open } from './open.js'

function directoryWith(...files: string[]): string {
  const path = scratchPath()
  for (const file of files) {
    mkdirSync(dirname(join(path, file)), { recursive: true })
    writeFileSync(join(path, file), '')
  }
  return path
}

it.each(['notes.txt', '.env', 'MANIFEST-000002', 'log/app.log', 'state/CURRENT', 'identity'])(
  'leaves a directory with %s alone',
  async (file) => {
    const path = directoryWith(file)
    const before = readdirSync(path, { recursive: true })
    const cause = { code: 'DIRECTORY_INVALID' }
    await expect(open(path).open()).rejects.toMatchObject({ cause })
    await expect(destroy(path)).rejects.toMatchObject(cause)
    await expect(repair(path)).rejects.toMatchObject(cause)
    expect(readdirSync(path, { recursive: true })).toEqual(before)
  },
)

it('destroys only a closed database, and only its own files', async () => {
  const db = open(directoryWith('lost+found/x', '.gitkeep'))
  await db.put('a', '1')
  for (const call of [destroy, repair]) await expect(call(db.location)).rejects.toMatchObject({ code: 'LEVEL_LOCKED' })
  await db.close()
  writeFileSync(join(db.location, 'notes.txt'), '')
  await destroy(db.location)
  expect(readdirSync(db.location).sort()).toEqual(['.gitkeep', 'lost+found', 'notes.txt'])
})

it('repairs a damaged database, and destroys it with its backup', async () => {
  const db = open(scratchPath())
  await db.put('a', '1')
  await db.close()
  rmSync(join(db.location, 'state', 'CURRENT'))
  await expect(db.open()).rejects.toMatchObject({ cause: { code: 'STATE_DAMAGED' } })
  await repair(db.location)
  await db.open()
  expect(await db.get('a')).toBe('1')
  await db.close()
  for (let i = 0; i < 2; i++) await destroy(db.location)
  await expect(repair(db.location)).rejects.toMatchObject({ code: 'LEVEL_MISSING' })
  expect(existsSync(db.location)).toBe(false)
})

const STORE = ['identity', 'log/raft-log-1']
const MACHINE = [...STORE, ...STORE.map((file) => `process-1/${file}`)]

it('destroys the stores of a machine only together, and only if none is in use', async () => {
  const path = directoryWith(...MACHINE)
  const store = join(path, 'process-1')
  await expect(destroy(store)).rejects.toThrow('only a part of the data directory')
  const unlock = await lockDirectory(store)
  await expect(destroy(path).finally(unlock)).rejects.toMatchObject({ code: 'LEVEL_LOCKED' })
  expect(MACHINE.filter((file) => existsSync(join(path, file)))).toEqual(MACHINE)
  await destroy(path)
  expect(existsSync(path)).toBe(false)
})

it('destroys a closed database whose lock a forked child keeps for a moment', async () => {
  const path = directoryWith(...STORE)
  const unlock = await lockDirectory(path)
  const destroying = destroy(path)
  // The first attempt has already met the lock.
  unlock()
  await destroying
  expect(existsSync(path)).toBe(false)
})

it('does not destroy a directory that only has the name of a store', async () => {
  const path = directoryWith(...STORE, 'process-1/notes.txt')
  await destroy(path)
  expect(readdirSync(join(path, 'process-1'))).toEqual(['notes.txt'])
})

it('leaves the mount points of a machine in place, and starts anew beside them', async () => {
  const path = directoryWith(...MACHINE, 'process-1/lost+found/x')
  await destroy(path)
  expect(readdirSync(join(path, 'process-1'))).toEqual(['lost+found'])
  const db = open(path)
  await db.put('a', '1')
  await db.close()
})
