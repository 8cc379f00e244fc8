import { expect, it } from 'vitest'
import { PerKeyTryLock } from './per-key-try-lock.js'

it('runs one action per key, and frees the key after a failure', async () => {
  const busy = new PerKeyTryLock<number>()
  const failed = busy.run(1, () => Promise.reject(new Error('failed'))).catch(() => 'failed')
  const others = [busy.run(1, () => expect.unreachable()), busy.run(2, async () => 'done')]
  expect(await Promise.all([failed, ...others])).toEqual(['failed', 'running', 'done'])
  expect(await busy.run(1, async () => 'done')).toBe('done')
})
