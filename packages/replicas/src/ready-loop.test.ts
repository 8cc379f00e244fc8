import { sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { Ready } from '@cordillera/raft-core'
import { expect, it, vi } from 'vitest'
import type { StoreContext } from './context.js'
import { ReadyLoop } from './ready-loop.js'
import type { Replica } from './replica.js'

it('counts a replica as touched until it has had its turn', async () => {
  const clock = new ManualClock()
  const loop = new ReadyLoop({ clock, confirmer: { send() {} } } as unknown as StoreContext)
  loop.takeTouched()
  loop.add({ core: {}, descriptor: { rangeId: 7 }, process() {} } as unknown as Replica)
  expect(loop.takeTouched()).toEqual(new Set([7]))
  await clock.run(sleep(clock, 1))
  expect([loop.takeTouched(), loop.takeTouched()]).toEqual([new Set([7]), new Set()])
})

it('runs one expedited turn for all replicas of a callback, before the event loop turns', async () => {
  const clock = new ManualClock()
  const defer = vi.spyOn(clock, 'defer')
  const log = { flush: vi.fn(() => new Promise(() => {})) }
  const loop = new ReadyLoop({ clock, log, confirmer: { send() {} } } as unknown as StoreContext)
  const processed: number[] = []
  const turns = [7, 8].map((rangeId) => {
    const process = (): void => {
      processed.push(rangeId)
      loop.needSync(replica, {} as Ready)
    }
    const replica = { core: {}, descriptor: { rangeId }, process } as unknown as Replica
    const turn = loop.expedite()
    loop.add(replica)
    return turn
  })
  expect(processed).toEqual([])
  await Promise.all(turns)
  expect([processed, log.flush.mock.calls.length, defer.mock.calls.length]).toEqual([[7, 8], 1, 0])
})
