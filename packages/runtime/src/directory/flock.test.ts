import childProcess, { ChildProcess, spawn, spawnSync } from 'node:child_process'
import { EventEmitter, once } from 'node:events'
import { closeSync, mkdirSync, mkdtempSync, openSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest'
import { PauseAwareClock } from '../platform/pause-aware-clock.js'
import { SystemClock } from '../platform/system-clock.js'
import { claimDirectory, directoryError } from './claim-directory.js'
import { LOG, STATE } from './directory-contents.js'
import { tryFlock } from './flock.js'
import { writeOwner } from './owner-file.js'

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

  test('a claim is refused while another holds only flock, as 0.1.0 in another container does', async () => {
    const unlock = await tryFlock(path)
    const error = await directoryError(path, await claimDirectory(path).catch((cause) => cause))
    expect(error).toMatchObject({ code: 'DIRECTORY_IN_USE', message: expect.stringContaining('holds flock') })
    await unlock!()
    await (await claimDirectory(path))()
  })

  test('a claim holds flock until it ends, and a child of the application does not keep it', async () => {
    const unlock = await claimDirectory(path)
    const child = realSpawn('cat')
    onTestFinished(() => void child.kill())
    await once(child, 'spawn')
    await expect(tryFlock(path)).rejects.toMatchObject({ code: 'DIRECTORY_IN_USE' })
    await unlock()
    await (await tryFlock(path))!()
  })

  test('a rival in the same container is refused without starting a process', async () => {
    onTestFinished(await claimDirectory(path))
    const spy = vi.spyOn(childProcess, 'spawn')
    await expect(claimDirectory(path)).rejects.toMatchObject({ code: 'DIRECTORY_IN_USE' })
    expect(spy).not.toHaveBeenCalled()
  })

  test('a directory that 0.1.0 refuses is claimed without starting a process', async () => {
    const spy = vi.spyOn(childProcess, 'spawn')
    await (await claimDirectory(path, { protocol: 2 }))()
    expect(spy).not.toHaveBeenCalled()
  })

  test('a claim waits for the LevelDB of an ending thread, but not for an inherited descriptor', async () => {
    await writeOwner(path, { http: '', peer: '' })
    for (const name of [LOG, STATE]) mkdirSync(join(path, name))
    const fd = openSync(join(path, STATE, 'LOCK'), 'w')
    onTestFinished(() => closeSync(fd))
    const db = new ClassicLevel(join(path, STATE))
    await db.open()
    // LevelDB's own refusal would have a cause. Another copy of LevelDB would not refuse at all.
    const error = await claimDirectory(path).catch((cause) => cause)
    await db.close()
    expect([error.code, error.cause]).toEqual(['DIRECTORY_IN_USE', undefined])
    await (await claimDirectory(path))()
  })

  test('the program gets only the standard descriptors, because Bun 1.3.13 closes any other', async () => {
    const spy = vi.spyOn(childProcess, 'spawn')
    await (await tryFlock(path))!()
    expect(spy.mock.calls[0]![2].stdio).toHaveLength(3)
  })

  /** Makes the time limit pass once `condition` has resolved. */
  const expireAfter = (condition: () => Promise<unknown>) =>
    vi.spyOn(PauseAwareClock.prototype, 'after').mockImplementation((_, callback) => {
      void condition().then(callback)
      return { cancel() {} }
    })

  test('a program that never ends is killed, and the claim does without flock', async () => {
    const child = realSpawn('cat')
    onTestFinished(() => void child.kill())
    replaceSpawn(() => child)
    expireAfter(async () => {})
    expect(await tryFlock(path)).toBeUndefined()
    await expect.poll(() => child.signalCode).toBe('SIGKILL')
  })

  test('a taken lock is refused even if the program has exited without a close event', async () => {
    let child: ChildProcess
    replaceSpawn(() => (child = shell('exit 1')()))
    expireAfter(async () => {
      await Promise.resolve()
      await once(child.removeAllListeners('close'), 'exit')
    })
    await expect(tryFlock(path)).rejects.toMatchObject({ code: 'DIRECTORY_IN_USE' })
  })

  test('a blocked event loop does not use up the time limit', async () => {
    const now = vi.spyOn(SystemClock.prototype, 'now').mockReturnValue(0)
    // The first timer fires an hour late, before the exit is noticed.
    vi.spyOn(SystemClock.prototype, 'after').mockImplementationOnce((_, callback) => {
      now.mockReturnValue(3_600_000)
      queueMicrotask(callback)
      return { cancel() {} }
    })
    const unlock = await tryFlock(path)
    expect(unlock).toBeDefined()
    await unlock!()
  })

  test.each<[string, () => unknown]>([
    ['the program is missing', () => realSpawn(join(path, 'flock'))],
    ['the program cannot start', () => realSpawn(path)],
    ['BusyBox finds no such lock on the file system', shell('echo "flock: No locks available" >&2; exit 1')],
    ['the program is killed', shell('kill -9 $$')],
    ['starting it throws', () => realSpawn('')],
    ['a mock of spawn returns nothing', () => undefined],
    ['a mock of spawn never ends', () => Object.assign(new EventEmitter(), { pid: 1 })],
    ['a mock of spawn returns a real ChildProcess', () => Object.assign(new ChildProcess(), { pid: 1 })],
  ])('a claim does without flock if %s', async (_, fake) => {
    const spy = replaceSpawn(fake)
    expect(await tryFlock(path)).toBeUndefined()
    await (await claimDirectory(path))()
    expect(spy).toHaveBeenCalledTimes(2)
  })
})
