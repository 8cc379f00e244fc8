import { expect, it, onTestFinished, vi } from 'vitest'
import { waitLogger } from './wait-warnings.js'

it('a database without a log reports an unreadable sector as a process warning', () => {
  const emitWarning = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  onTestFinished(() => emitWarning.mockRestore())
  waitLogger.warn('sector-unreadable', { detail: 'the disk cannot read a sector of 000005.ldb' })
  expect(emitWarning.mock.calls).toEqual([
    [expect.stringMatching(/000005\.ldb\. Check the drive/), { code: 'CORDILLERA_SECTOR_UNREADABLE' }],
  ])
})

it('a node without a log warns of a failed replica, with the stack trace', () => {
  const emitWarning = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  waitLogger.error('replica-failed', { rangeId: 2, stack: 'TypeError: a bug' })
  expect(emitWarning).toHaveBeenLastCalledWith(expect.stringContaining('range 2'), {
    code: 'CORDILLERA_REPLICA_FAILED',
    detail: 'TypeError: a bug',
  })
  emitWarning.mockRestore()
})

it('a node without a log warns once of a bug that fails many requests', () => {
  const emitWarning = vi.spyOn(process, 'emitWarning').mockReset().mockReturnValue()
  for (let i = 0; i < 3; i++) waitLogger.error('internal-error', { stack: 'the stack' })
  expect(emitWarning.mock.calls).toEqual([
    [expect.any(String), { code: 'CORDILLERA_INTERNAL_ERROR', detail: 'the stack' }],
  ])
})
