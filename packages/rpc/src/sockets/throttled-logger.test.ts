import { silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it, vi } from 'vitest'
import { ThrottledLogger } from './throttled-logger.js'

it('limits the warnings from many addresses, without hiding other events', () => {
  const warn = vi.fn()
  const log = new ThrottledLogger({ ...silentLogger, warn }, new ManualClock())
  for (let i = 0; i < 2_000; i++) log.warn('garbage', `${i}`, {})
  expect(warn.mock.calls.length).toBeLessThan(300)
  log.warn('other', '1', {})
  expect(warn).toHaveBeenLastCalledWith('other', {})
})
