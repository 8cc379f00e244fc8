import { CordilleraError } from '@cordillera/base'
import { expect, test } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { ClaimBackoff } from './claim-backoff.js'
import type { DirectorySharingClient } from './directory-sharing-client.js'
import { ownOrShare, tryShare } from './local-nodes.js'
import { open } from './open.js'

/** Shares a directory whose owner then closes it. Rejects with the error that ends the takeover. */
async function takeOver(path: string, start: () => Promise<never>): Promise<never> {
  const owner = open(path)
  await owner.open()
  let sharer: DirectorySharingClient | undefined
  while (sharer === undefined) sharer = await tryShare(path, start)
  await owner.close()
  const error = await sharer.failed
  await sharer.stop()
  throw error
}

test('a pause is half of the time waited, and at most a second', () => {
  const backoff = new ClaimBackoff()
  expect(backoff.isDue(0)).toBe(true)
  backoff.onRefused(0)
  backoff.onRefused(100)
  expect([backoff.isDue(149), backoff.isDue(150)]).toEqual([false, true])
  backoff.onRefused(20_000)
  expect([backoff.isDue(20_999), backoff.isDue(21_000)]).toEqual([false, true])
})

test.each<[string, (path: string, start: () => Promise<never>) => Promise<unknown>]>([
  ['open()', (path, start) => ownOrShare(path, { sharedWith: 'processes', start })],
  ['a takeover', takeOver],
])('%s claims a directory less and less often while its owner does not answer', async (_, wait) => {
  let endMs: number | undefined
  let attempts = 0
  const start = async (): Promise<never> => {
    attempts++
    endMs ??= performance.now() + 600
    throw new CordilleraError(performance.now() < endMs ? 'DIRECTORY_IN_USE' : 'DISK_FAILED')
  }
  await expect(wait(scratchPath(), start)).rejects.toMatchObject({ code: 'DISK_FAILED' })
  expect(attempts).toBeLessThan(15)
})

test('a takeover gives up on an exclusive owner despite its pauses', { tags: 'nightly' }, async () => {
  const error = new CordilleraError('DIRECTORY_IN_USE', { details: { pid: 1, isShared: false } })
  await expect(takeOver(scratchPath(), () => Promise.reject(error))).rejects.toBe(error)
})
