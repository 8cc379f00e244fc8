import type { Clock, Version } from '@cordillera/base'
import type { LeaderTracker } from '@cordillera/rpc'
import { beforeEach, expect, it } from 'vitest'
import { defaultRouterLimits } from '../limits.js'
import { RangeRoute } from './range-route.js'

const LIMITS = { ...defaultRouterLimits, requestsInFlightMax: 2, slowRequestsInFlightMax: 2 }
const VALIDATIONS = new Set([10, 30])

function readAt(at: Version, id: number) {
  return { lane: 'point' as const, id, epochVersion: 0, count: 1, at, onQueued() {}, onDequeued() {} }
}
type Read = ReturnType<typeof readAt>

let route: RangeRoute<Read>
let inFlight: Read[]
let nextId: number
beforeEach(() => {
  route = new RangeRoute(undefined, { targetSince: 0 } as LeaderTracker)
  inFlight = []
  nextId = 1
})

/** Queues reads, sends all that the route allows, and returns the versions in flight. */
function offer(...versions: Version[]): Version[] {
  for (const at of versions) route.enqueue(readAt(at, nextId++), {} as Clock)
  for (;;) {
    const batch = route.tryTakeNext(LIMITS, 0, 0) ?? route.tryTakeValidation(VALIDATIONS)
    if (batch === undefined) return inFlight.map(({ at }) => at)
    route.onSending(batch)
    inFlight.push(batch)
  }
}

it('a full lane holds back ordinary reads, and validations that it cannot be waiting for', () => {
  expect(offer(20, 40, 5, 30)).toEqual([20, 40])
})

it('a validation passes a full lane, one request at a time, if all in flight may be waiting for it', () => {
  expect(offer(20, 0, 22, 10, 10)).toEqual([20, 0, 10])
  route.onEnded(inFlight.pop()!, 0)
  expect(offer()).toEqual([20, 0, 10])
})
