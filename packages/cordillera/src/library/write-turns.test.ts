import { setImmediate as nextTurn } from 'node:timers/promises'
import { MultiRaftLog } from '@cordillera/storage'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { open } from './open.js'

const WRITES = 100

describe.each([
  ['on a disk', () => open(scratchPath())],
  ['without syncs', () => open(scratchPath(), { sync: false })],
  ['in memory', () => open(':memory:')],
])('a database %s', (_, openDatabase) => {
  async function opened() {
    const db = openDatabase()
    onTestFinished(() => db.close())
    await db.put('first', 'v')
    return db
  }

  it('lets the event loop turn during every write', async () => {
    const db = await opened()
    for (let i = 0; i < WRITES; i++) {
      const onTurn = vi.fn()
      setImmediate(onTurn)
      await db.put('k', 'v')
      expect(onTurn).toHaveBeenCalled()
    }
  })

  it('appends the writes of separate callbacks together', async () => {
    const db = await opened()
    const spies = [vi.spyOn(MultiRaftLog.prototype, 'flush'), vi.spyOn(MultiRaftLog.prototype, 'flushUnsynced')]
    onTestFinished(() => void vi.restoreAllMocks())
    await Promise.all(Array.from({ length: WRITES }, (_, i) => nextTurn().then(() => db.put(`k${i}`, 'v'))))
    // The oracle may write its record meanwhile.
    expect(spies.flatMap(({ mock }) => mock.calls).length).toSatisfy((appends: number) => appends > 0 && appends < 10)
  })
})
