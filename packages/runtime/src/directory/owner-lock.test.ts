import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readlinkSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest'
import { CheckedLevel } from '../leveldb/checked-level.js'
import { claimDirectory } from './claim-directory.js'
import { OWNER_LOCK } from './directory-contents.js'

// Another container sees none of these locks.
vi.mock('../platform/directory-lock.js', () => ({ lockDirectory: async () => () => {} }))

describe.runIf(process.platform === 'linux')('between containers', () => {
  let root: string
  let path: string
  let mounts = 0
  beforeEach(() => {
    root = mkdtempSync(join(tmpdir(), 'cordillera-owner-'))
    path = join(root, 'long'.repeat(50))
    mkdirSync(path)
  })
  afterEach(() => {
    vi.restoreAllMocks()
    rmSync(root, { recursive: true })
  })

  /** Within a process, LevelDB refuses a path that it has open without asking the kernel. */
  function claimAsRival() {
    const mount = join(root, `mount-${mounts++}`)
    symlinkSync(path, mount)
    return claimDirectory(mount)
  }
  const copyDirectory = () => cpSync(path, join(root, 'copy'), { recursive: true })
  const failOpening = (message: string, code?: string) => {
    const cause = Object.assign(new Error(`IO error: ${message}`), { code })
    return vi.spyOn(CheckedLevel.prototype, 'open').mockRejectedValue(new Error('failed to open', { cause }))
  }

  test('an owner that has copied its directory keeps it until it unlocks', async () => {
    const unlock = await claimDirectory(path)
    copyDirectory()
    await expect(claimAsRival()).rejects.toMatchObject({ code: 'DIRECTORY_IN_USE' })
    await unlock()
    await (await claimAsRival())()
  })

  test('exactly one of the rivals that start together wins', async () => {
    for (let round = 0; round < 5; round++) {
      const claims = await Promise.allSettled([1, 2, 3, 4].map(claimAsRival))
      for (const claim of claims) if (claim.status === 'fulfilled') await claim.value()
      const refusals = claims.flatMap((claim) => (claim.status === 'rejected' ? claim.reason.code : []))
      expect(refusals).toEqual(Array(3).fill('DIRECTORY_IN_USE'))
    }
  })

  test('the stock LevelDB of release 0.1.0 is kept out of a database that we have copied', async () => {
    const db = new CheckedLevel(path)
    await db.open()
    copyDirectory()
    const program = `new (require('classic-level').ClassicLevel)(process.argv[1]).open().catch((e) => console.log(e.cause.code))`
    const { stdout } = await promisify(execFile)(process.execPath, ['-e', program, path]).finally(() => db.close())
    expect(stdout).toBe('LEVEL_LOCKED\n')
  })

  test('a child process does not inherit the lock, which would outlive a killed owner', async () => {
    const unlock = await claimDirectory(path)
    const child = spawn('cat')
    onTestFinished(() => void child.kill())
    child.stdin.write('started')
    await once(child.stdout, 'data')
    const files = readdirSync(`/proc/${child.pid}/fd`).map((fd) => readlinkSync(`/proc/${child.pid}/fd/${fd}`))
    await unlock()
    expect(files.filter((file) => file.endsWith('/LOCK'))).toEqual([])
  })

  test.each([/^CURRENT/, /^MANIFEST/, /\.log$/])("damage to the lock's file %s does no harm", async (pattern) => {
    await (await claimDirectory(path))()
    const folder = join(path, OWNER_LOCK)
    writeFileSync(join(folder, readdirSync(folder).find((name) => pattern.test(name))!), 'some rubbish\n')
    const unlock = await claimDirectory(path)
    await expect(claimAsRival().finally(unlock)).rejects.toMatchObject({ code: 'DIRECTORY_IN_USE' })
  })

  test('a disk without room for the lock gets no owner, but can be cleared', async () => {
    failOpening('000003.log: No space left on device')
    await expect(claimDirectory(path)).rejects.toMatchObject({ code: 'DISK_FULL' })
    await (await claimDirectory(path, { isDeleting: true }))()
  })

  test('a system without such locks is not reported as another owner', async () => {
    failOpening('lock LOCK: Invalid argument', 'LEVEL_LOCKED')
    await expect(claimDirectory(path)).rejects.toThrow('lacks F_OFD_SETLK')
  })

  test.each(['No locks available', 'Function not implemented', 'Operation not supported', 'Input/output error'])(
    'a lock that fails with "%s" is not reported as another owner',
    async (why) => {
      failOpening(`lock LOCK: ${why}`, 'LEVEL_LOCKED')
      const refusal = { code: 'DIRECTORY_INVALID', message: expect.stringContaining(why) }
      await expect(claimDirectory(path)).rejects.toMatchObject(refusal)
    },
  )
})
