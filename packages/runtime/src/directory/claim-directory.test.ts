import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { expect, test } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { claimDirectory, directoryError } from './claim-directory.js'
import { LOG, STATE } from './directory-contents.js'
import { writeOwner } from './owner-file.js'

const failWith = (code: string) => directoryError('/data', Object.assign(new Error(code), { code }))

test('the error for a read-only file system names the option readOnly', async () => {
  expect((await failWith('EROFS')).message).toMatch(/^\/data cannot be used: EROFS.*readOnly: true/)
  expect((await failWith('EIO')).message).toBe('/data cannot be used: EIO')
})

test('EIO is a failure of the disk, and not of the directory', async () => {
  expect([(await failWith('EIO')).code, (await failWith('EACCES')).code]).toEqual(['DISK_FAILED', 'DIRECTORY_INVALID'])
})

test.skipIf(process.platform === 'win32')('a claim waits for the LevelDB of an ending thread', async () => {
  const path = scratchPath()
  for (const name of [LOG, STATE]) mkdirSync(join(path, name), { recursive: true })
  await writeOwner(path, { http: '', peer: '' })
  const db = new ClassicLevel(join(path, STATE))
  await db.open()
  // LevelDB's own refusal would have a cause. Another copy of LevelDB would not refuse at all.
  const error = await claimDirectory(path).catch((cause) => cause)
  await db.close()
  expect([error.code, error.cause]).toEqual(['DIRECTORY_IN_USE', undefined])
  await (await claimDirectory(path))()
})
