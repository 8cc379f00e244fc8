import { Buffer } from 'node:buffer'
import { readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { copyFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { expect, it, onTestFinished, vi } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { CheckedLevel } from './checked-level.js'
import { withForeignDatabase } from './foreign-database.js'
import { findDamagedBlocks } from './leveldb-files.js'

vi.mock('node:fs/promises', { spy: true })

const ENTRIES = 400

/** All entries are in one log of two blocks, or in one table with a compressed index. */
async function sourceWith(type: 'log' | 'ldb' | 'sst'): Promise<{ source: string; path: string }> {
  const source = scratchPath()
  const db = new ClassicLevel(source, { blockSize: 1_024 })
  await db.put('greeting', 'HELLOWORLD')
  for (let i = 1; i < ENTRIES; i++) await db.put(`key ${i}`, `${i}`.padEnd(100, '.'))
  if (type !== 'log') await db.compactRange('a', 'z')
  await db.close()
  const written = join(source, readdirSync(source).find((name) => name.endsWith(type === 'log' ? '.log' : '.ldb'))!)
  const path = written.replace(/\w+$/, type)
  renameSync(written, path)
  return { source, path }
}

function countEntries(source: string): Promise<number> {
  return withForeignDatabase(source, async (read) => {
    let count = 0
    for await (const page of read({ gte: Buffer.alloc(0) })) count += page.length
    return count
  })
}

function refusalOf(path: string, what = 'damaged'): object {
  const message = expect.stringContaining(`${path} is ${what}`)
  return { code: 'DIRECTORY_INVALID', message, details: { file: basename(path) } }
}

it.each(['ldb', 'sst', 'log'] as const)('reads a healthy .%s file, and refuses a changed byte', async (type) => {
  const { source, path } = await sourceWith(type)
  expect(await countEntries(source)).toBe(ENTRIES)
  const file = readFileSync(path)
  file.write('J', file.indexOf('HELLOWORLD'))
  writeFileSync(path, file)
  await expect(countEntries(source)).rejects.toMatchObject(refusalOf(path))
})

it('reads a compressed index', async () => {
  const { path } = await sourceWith('ldb')
  expect(findDamagedBlocks(readFileSync(path))).toEqual([])
})

it('names a table that is cut off or missing, and a damaged manifest', async () => {
  const { source, path } = await sourceWith('ldb')
  writeFileSync(path, readFileSync(path).subarray(0, 20))
  await expect(countEntries(source)).rejects.toMatchObject(refusalOf(path))
  rmSync(path)
  await expect(countEntries(source)).rejects.toMatchObject(refusalOf(path, 'missing'))
  const manifest = join(source, readFileSync(join(source, 'CURRENT'), 'utf8').trim())
  writeFileSync(manifest, readFileSync(manifest).fill(0xff, 10, 12))
  await expect(countEntries(source)).rejects.toMatchObject(refusalOf(manifest))
})

it('refuses a manifest whose damaged length hides the records after it', async () => {
  const { source } = await sourceWith('ldb')
  const manifest = join(source, readFileSync(join(source, 'CURRENT'), 'utf8').trim())
  writeFileSync(manifest, readFileSync(manifest).fill(0x40, 5, 6))
  await expect(countEntries(source)).rejects.toMatchObject(refusalOf(manifest))
})

it('ignores the unfinished table and the obsolete log that a crash has left', async () => {
  const { source } = await sourceWith('ldb')
  writeFileSync(join(source, '000099.ldb'), 'half a table')
  writeFileSync(join(source, '000001.log'), readFileSync((await sourceWith('log')).path).fill(0xff, 0, 20))
  expect(await countEntries(source)).toBe(ENTRIES)
})

it('accepts a log with a torn tail, but not one with a hole', async () => {
  const { source, path } = await sourceWith('log')
  const file = readFileSync(path)
  const cut = file.subarray(0, -10)
  for (const torn of [cut, Buffer.concat([cut, Buffer.alloc(40_000)]), Buffer.concat([cut, Buffer.alloc(99, 0xab)])]) {
    writeFileSync(path, torn)
    expect(await countEntries(source)).toBe(ENTRIES - 1)
  }
  writeFileSync(path, file.fill(0, 512, 1_024))
  await expect(countEntries(source)).rejects.toMatchObject(refusalOf(path))
})

it('names a temporary directory that is missing', async () => {
  const { source } = await sourceWith('log')
  const missing = scratchPath()
  vi.stubEnv('TMPDIR', missing).stubEnv('TEMP', missing)
  onTestFinished(() => void vi.unstubAllEnvs())
  const message = expect.stringMatching(/ENOENT.*Set TMPDIR/)
  await expect(countEntries(source)).rejects.toMatchObject({ code: 'CONFIG_INVALID', message })
})

it('does not blame the source for a full temporary directory', async () => {
  const { source } = await sourceWith('log')
  const refusal = { code: 'DISK_FULL', message: expect.stringContaining(`${tmpdir()} has no room`) }
  vi.mocked(copyFile).mockRejectedValueOnce(Object.assign(new Error('copyfile'), { code: 'ENOSPC' }))
  await expect(countEntries(source)).rejects.toMatchObject(refusal)
  // The copy fits, but the table that LevelDB makes of its log does not.
  rmSync(join(source, 'LOCK'))
  const cause = new Error('IO error: 000005.ldb: No space left on device')
  const opening = vi.spyOn(CheckedLevel.prototype, 'open').mockRejectedValue(new Error('failed to open', { cause }))
  onTestFinished(() => opening.mockRestore())
  await expect(countEntries(source)).rejects.toMatchObject(refusal)
})

it.skipIf(process.platform === 'win32')('reads a source on a file system without locks', async () => {
  const { source } = await sourceWith('ldb')
  const failLock = (why: string): void => {
    const cause = Object.assign(new Error(`IO error: lock LOCK: ${why}`), { code: 'LEVEL_LOCKED' })
    opening.mockImplementation(function (this: CheckedLevel) {
      const isLock = this.location.endsWith('source-lock')
      return isLock ? Promise.reject(new Error('failed to open', { cause })) : Reflect.apply(open, this, [])
    })
  }
  const { open } = CheckedLevel.prototype
  const opening = vi.spyOn(CheckedLevel.prototype, 'open')
  onTestFinished(() => opening.mockRestore())
  failLock('No locks available')
  expect(await countEntries(source)).toBe(ENTRIES)
  failLock('Resource temporarily unavailable')
  await expect(countEntries(source)).rejects.toMatchObject({ code: 'DIRECTORY_IN_USE' })
})
