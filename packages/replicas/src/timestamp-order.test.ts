import { expect, it } from 'vitest'
import { TimestampOrder } from './timestamp-order.js'

it('keeps the value that a shared floor had when it stopped sharing it', () => {
  const order = new TimestampOrder()
  const floor = { at: 0 }
  order.shareFloor(floor)
  floor.at = 10
  order.shareFloor(undefined)
  floor.at = 20
  expect([order.admits(10, 1, 1), order.admits(11, 1, 1)]).toEqual([false, true])
})
