import childProcess, { spawn, spawnSync } from 'node:child_process'
import { EventEmitter, once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest'
import { claimDirectory } from './claim-directory.js'
import { tryFlock } from './flock.js'

const hasFlock = process.platform === 'linux' && spawnSync('flock').error === undefined

describe.runIf(hasFlock)('with the program flock', () => {
  let path: string
  beforeEach(() => {
    path = mkdtempSync(join(tmpdir(), 'cordillera-flock-'))
  })
  afterEach(() => {
    vi.restoreAllMocks()
    rmSync(path, { recursive: true })
  })

  const realSpawn = spawn
  const shell = (script: string) => () => realSpawn('sh', ['-c', script])
  const replaceSpawn = (fake: () => unknown) => vi.spyOn(childProcess, 'spawn').mockImplementation(fake as never)

  test('a claim is refused while another holds only flock, as an owner in another container does', async () => {
    const unlock = await tryFlock(path)
    await expect(claimDirectory(path)).rejects.toMatchObject({ code: 'DIRECTORY_IN_USE' })
    unlock!()
    ;(await claimDirectory(path))()
  })

  test('a claim holds flock until it ends, and a child of the application does not keep it', async () => {
    const unlock = await claimDirectory(path)
    const child = realSpawn('cat')
    onTestFinished(() => void child.kill())
    await once(child, 'spawn')
    await expect(tryFlock(path)).rejects.toMatchObject({ code: 'DIRECTORY_IN_USE' })
    unlock()
    ;(await tryFlock(path))!()
  })

  test('a rival in the same container is refused without starting a process', async () => {
    onTestFinished(await claimDirectory(path))
    const spy = vi.spyOn(childProcess, 'spawn')
    await expect(claimDirectory(path)).rejects.toMatchObject({ code: 'DIRECTORY_IN_USE' })
    expect(spy).not.toHaveBeenCalled()
  })

  test.each<[string, () => unknown]>([
    ['the program is missing', () => realSpawn(join(path, 'flock'))],
    ['BusyBox finds no such lock on the file system', shell('echo "flock: No locks available" >&2; exit 1')],
    ['the program is killed', shell('kill -9 $$')],
    ['starting it throws', () => realSpawn('')],
    ['a mock of spawn returns nothing', () => undefined],
    ['a mock of spawn never ends', () => Object.assign(new EventEmitter(), { pid: 1 })],
  ])('a claim does without flock if %s', async (_, fake) => {
    const spy = replaceSpawn(fake)
    expect(await tryFlock(path)).toBeUndefined()
    ;(await claimDirectory(path))()
    expect(spy).toHaveBeenCalledTimes(2)
  })
})
