import { expect, it, vi } from 'vitest'
import { coded, FakeStore, fakeDatabase } from '../testing/fake-store.js'

it('a signal ends a backup that still waits for its database to open', async () => {
  let finishOpening!: (store: FakeStore) => void
  const opening = new Promise<FakeStore>((resolve) => (finishOpening = resolve))
  const backUp = vi.fn()
  const { db } = fakeDatabase({}, { openStore: () => opening, backUp })
  await expect(db.backup('b', { signal: AbortSignal.timeout(1) })).rejects.toEqual(coded('LEVEL_ABORTED'))
  finishOpening(new FakeStore())
  await db.open()
  expect(backUp).not.toHaveBeenCalled()
})
