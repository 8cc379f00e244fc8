import { expect, test } from 'vitest'
import { directoryError } from './claim-directory.js'

const failWith = (code: string) => directoryError('/data', Object.assign(new Error(code), { code }))

test('the error for a read-only file system names the option readOnly', async () => {
  expect((await failWith('EROFS')).message).toMatch(/^\/data cannot be used: EROFS.*readOnly: true/)
  expect((await failWith('EIO')).message).toBe('/data cannot be used: EIO')
})

test('EIO is a failure of the disk, and not of the directory', async () => {
  expect([(await failWith('EIO')).code, (await failWith('EACCES')).code]).toEqual(['DISK_FAILED', 'DIRECTORY_INVALID'])
})
