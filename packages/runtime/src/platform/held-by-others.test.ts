import { expect, it, vi } from 'vitest'
import { retryWhileHeld } from './held-by-others.js'

function failingTwice(code: string) {
  const error = Object.assign(new Error(code), { code })
  return vi
    .fn(async () => {})
    .mockRejectedValueOnce(error)
    .mockRejectedValueOnce(error)
}

it('repeats a change that Windows refuses because a file is open', async () => {
  const change = failingTwice('EPERM')
  await retryWhileHeld(change, 'win32')
  expect(change).toHaveBeenCalledTimes(3)
})

it.each([
  ['EIO', 'win32'],
  ['EPERM', 'linux'],
] as const)('does not repeat a change after %s on %s', async (code, platform) => {
  const change = failingTwice(code)
  await expect(retryWhileHeld(change, platform)).rejects.toMatchObject({ code })
  expect(change).toHaveBeenCalledTimes(1)
})
