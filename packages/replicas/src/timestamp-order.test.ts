import { expect, it } from 'vitest'
import { LeaderTimestampOrder } from './timestamp-order.js'

it('keeps the value that a shared max read timestamp had when it stopped sharing it', () => {
  const order = new LeaderTimestampOrder()
  const shared = { at: 0 }
  order.shareMaxReadTimestamp(shared)
  shared.at = 10
  order.shareMaxReadTimestamp(undefined)
  shared.at = 20
  expect([order.admits(10, 1, 1), order.admits(11, 1, 1)]).toEqual([false, true])
})
