import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { ELECTIONS_WINDOW_MS, ElectionHistory } from './election-history.js'

it('counts elections but not transfers, and forgets them after the window', async () => {
  const clock = new ManualClock()
  const elections = new ElectionHistory(clock)
  elections.onNewLeader(2, 'election', false)
  elections.onNewLeader(3, 'transfer', true)
  expect([...elections.recent().keys()]).toEqual([2])
  await clock.advance(ELECTIONS_WINDOW_MS + 1)
  expect(elections.recent().size).toBe(0)
})
