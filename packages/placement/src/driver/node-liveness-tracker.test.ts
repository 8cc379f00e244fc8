import type { NodeId } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { NodeLivenessTracker, type NodeLivenessTrackerDeps } from './node-liveness-tracker.js'
import { NodeOutageHistory } from './node-outage-history.js'

/** Nodes 1 to 3 have voters, and nodes 4 and 5 have none. */
function setUp() {
  const clock = new ManualClock()
  const downSinceMs = new Map<NodeId, number>()
  const recoveries: object[] = []
  const replicas = [1, 2, 3].map((nodeId) => ({ nodeId, type: 'voter' }))
  const index = {
    scans: 0,
    reported() {
      index.scans++
      return [{ descriptor: { replicas } }]
    },
    reachabilityOf: () => ({
      unreachablePeers: Array.from(downSinceMs, ([nodeId, atMs]) => ({
        nodeId,
        forMs: clock.now() - atMs,
        isExact: true,
      })),
      inTouchMs: 3_600_000,
    }),
  }
  const canReach = (nodeId: NodeId): boolean => !downSinceMs.has(nodeId)
  const deps = { clock, index, operators: { list: () => recoveries }, outages: new NodeOutageHistory(), canReach }
  const tracker = new NodeLivenessTracker(deps as unknown as NodeLivenessTrackerDeps)
  /** Lets ten seconds pass, and says which nodes the driver no longer waits for. */
  function writtenOff() {
    clock.advance(10_000)
    return tracker.update([1, 2, 3, 4, 5], canReach).map((liveness) => liveness.writtenOff)
  }
  const recover = () => recoveries.push({ task: { kind: 'recover' }, state: 'done', startedAtMs: clock.wallMs() })
  return { clock, downSinceMs, index, writtenOff, recover }
}

it('a recovery gives a node up only until it returns, and no node that fails later', () => {
  const { clock, downSinceMs, writtenOff, recover } = setUp()
  downSinceMs.set(2, clock.now())
  expect(writtenOff()[1]).toBeUndefined()
  recover()
  expect(writtenOff()[1]).toBe('lost')
  downSinceMs.delete(2)
  expect(writtenOff()[1]).toBeUndefined()
  for (const nodeId of [2, 3]) downSinceMs.set(nodeId, clock.now())
  expect(writtenOff().slice(1, 3)).toEqual([undefined, undefined])
})

it('an update scans the ranges once at most, however many nodes are down', () => {
  const { clock, downSinceMs, index, writtenOff } = setUp()
  writtenOff()
  expect(index.scans).toBe(0)
  for (const nodeId of [3, 4, 5]) downSinceMs.set(nodeId, clock.now())
  expect(writtenOff().slice(2)).toEqual([undefined, 'empty', 'empty'])
  expect(index.scans).toBe(1)
})
