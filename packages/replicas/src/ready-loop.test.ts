import { sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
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
