import { CordilleraError } from '@cordillera/base'
import { expect, it } from 'vitest'
import { explainOpenFailure } from './errors.js'

const systemError = (code: string) => Object.assign(new Error(code), { code })

it.each([
  [systemError('EMFILE'), 'TOO_MANY_OPEN_FILES'],
  [new Error('IO error: state/CURRENT: Too many open files'), 'TOO_MANY_OPEN_FILES'],
  [new Error('IO error: state/CURRENT: No file descriptors available'), 'TOO_MANY_OPEN_FILES'],
  [systemError('ENOSPC'), 'DISK_FULL'],
  [new Error('IO error: state/000003.log: No space left on device'), 'DISK_FULL'],
  [systemError('EDQUOT'), 'DISK_FULL'],
  [Object.assign(systemError('Unknown system error -122'), { errno: -122 }), 'DISK_FULL'],
  [Object.assign(systemError('Unknown system error -69'), { errno: -69 }), 'DISK_FULL'],
  [new Error('IO error: state/000003.log: Disk quota exceeded'), 'DISK_FULL'],
  [new Error('IO error: state/000003.log: Disc quota exceeded'), 'DISK_FULL'],
  [new Error('IO error: state/000003.log: Quota exceeded'), 'DISK_FULL'],
  [new Error('IO error: state/000003.log: There is not enough space on the disk.'), 'DISK_FULL'],
  [new Error('IO error: /quota exceeded/000003.log: Input/output error'), 'DISK_FAILED'],
  [systemError('EIO'), 'DISK_FAILED'],
])('opening that fails because of %s reports %s', (cause, code) => {
  expect(explainOpenFailure(new CordilleraError('DISK_FAILED', { cause }))).toMatchObject({ code })
})
