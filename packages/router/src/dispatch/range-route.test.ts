import type { Clock, Version } from '@cordillera/base'
import type { LeaderTracker } from '@cordillera/rpc'
import { beforeEach, expect, it } from 'vitest'
import { defaultRouterLimits } from '../limits.js'
import { RangeRoute } from './range-route.js'

const LIMITS = { ...defaultRouterLimits, slowRequestsInFlightMax: 2 }

function validation(at: Version, id: number) {
  return { lane: 'validation' as const, id, epochVersion: 0, count: 1, at, onQueued() {}, onDequeued() {} }
}
type Validation = ReturnType<typeof validation>

let route: RangeRoute<Validation>
let inFlight: Validation[]
let nextId: number
beforeEach(() => {
  route = new RangeRoute(undefined, { targetSince: 0 } as LeaderTracker)
  inFlight = []
  nextId = 1
})

/** Queues validations, sends all that the route allows, and returns the versions in flight. */
function offer(...versions: Version[]): Version[] {
  for (const at of versions) route.enqueue(validation(at, nextId++), {} as Clock)
  for (let batch = route.tryTakeNext(LIMITS, 0, 0); batch; batch = route.tryTakeNext(LIMITS, 0, 0)) {
    route.onSending(batch)
    inFlight.push(batch)
  }
  return inFlight.map(({ at }) => at)
}

it('validations keep to the limit of their lane', () => {
  expect(offer(20, 21, 22, 20)).toEqual([20, 21])
  route.onEnded(inFlight.shift()!, 0)
  expect(offer()).toEqual([21, 22, 20])
})

it('a validation passes the limit, one request at a time, if all in flight may be waiting for it', () => {
  expect(offer(20, 21, 22, 10, 10)).toEqual([20, 21, 10])
  route.onEnded(inFlight.pop()!, 0)
  expect(offer()).toEqual([20, 21, 10])
})
