import { existsSync, mkdirSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import {
  assertFirstStore,
  deleteIfRetired,
  listSiblingStores,
  markRetired,
  markRetiring,
  storePath,
} from '@cordillera/runtime'
import { expect, it } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { destroy } from './maintenance.js'

async function retiringStore(store: string): Promise<string> {
  await markRetiring(store)
  for (const file of ['identity', 'state', 'log/raft-log-1']) writeFileSync(join(store, file), '')
  return store
}

it('empties a retired store on another disk, and no longer counts its directory', async () => {
  const [path, disk] = [scratchPath(), scratchPath()]
  mkdirSync(path)
  mkdirSync(join(disk, 'lost+found'), { recursive: true })
  // Like a mount point, a link cannot be removed as a directory.
  symlinkSync(disk, storePath(path, 1), 'junction')
  await assertFirstStore(path)
  const store = await retiringStore(storePath(path, 1))
  expect(await deleteIfRetired(store)).toBe(false)
  expect(await listSiblingStores(path)).toEqual([1])
  await markRetired(store)
  expect(await deleteIfRetired(store)).toBe(true)
  expect(readdirSync(disk)).toEqual(['lost+found'])
  expect(await listSiblingStores(path)).toEqual([])
})

it.each([deleteIfRetired, (store: string) => destroy(join(store, '..'))])(
  'finishes a deletion that a crash has interrupted (%#)',
  async (finish) => {
    const store = await retiringStore(storePath(await retiringStore(scratchPath()), 1))
    await markRetired(store)
    for (const name of ['identity', 'log']) rmSync(join(store, name), { recursive: true })
    await finish(store)
    expect(existsSync(store)).toBe(false)
  },
)
