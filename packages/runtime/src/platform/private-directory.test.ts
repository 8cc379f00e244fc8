import { chmod, mkdir, mkdtemp, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { ClassicLevelEngine } from '../leveldb/classic-level-engine.js'
import { DataDirectory } from '../startup/data-directory.js'

it('closes new and restored stores to other users', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows has no file modes')
  const path = await mkdtemp(join(tmpdir(), 'cordillera-modes-'))
  onTestFinished(() => rm(path, { recursive: true }))
  const modesAfterOpening = async (names: string[]) => {
    await (await DataDirectory.take(path, { http: '', peer: '' }, ClassicLevelEngine.open)).close()
    return Promise.all(names.map(async (name) => (await stat(join(path, name))).mode & 0o777))
  }
  await chmod(path, 0o755)
  expect(await modesAfterOpening(['.', 'log', 'state'])).toEqual([0o755, 0o700, 0o700])
  await mkdir(join(path, 'state.damaged-1'))
  const names = ['log', 'state', 'state.damaged-1']
  for (const name of names) await chmod(join(path, name), 0o755)
  expect(await modesAfterOpening(names)).toEqual([0o700, 0o700, 0o700])
})
