import { ManualClock, SeededRandom, silentLogger } from '@cordillera/base'
import { RangeDirectory, type ReadRequest } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { Router } from './router.js'

it.each([
  ['its own node', 1, [0, 0, 0], 1],
  ['the nearest node', 9, [5, 1, 5], 2],
  ['the leader among equals', 9, [5, 5, 5], 3],
])('a stale read asks %s, and the leader if that stays silent', async (_, self, distances, nearest) => {
  const [clock, random] = [new ManualClock(), new SeededRandom(1)]
  const asked: number[] = []
  const ranges = new RangeDirectory({
    rangeCall: {
      self,
      isUp: () => true,
      send: (node, request, onReply) => {
        asked.push(node)
        if ((request as ReadRequest).staleMs === undefined) onReply({ kind: 'values', values: [undefined] })
        return true
      },
    },
    clock,
    random,
    onMissing() {},
    onLost() {},
  })
  const distanceTo = (node: number): number => distances[node - 1]!
  const router = new Router({
    ranges,
    clock,
    random,
    distanceTo,
    incarnation: 1,
    logger: silentLogger,
    snapshots: undefined!,
  })
  const replicas = [1, 2, 3].map((id) => ({ replicaId: id, nodeId: id, type: 'voter' as const }))
  ranges.learn([{ rangeId: 2, start: '', end: null, epoch: { version: 1, confVersion: 1 }, replicas }])
  ranges.learnLeader(2, 3)
  const errors: unknown[] = []
  router.get('a', 100, (error) => errors.push(error))
  await clock.advance(1)
  router.getStale('a', 5_000, 100, (error) => errors.push(error))
  await clock.advance(200)
  expect(asked).toEqual([3, nearest, 3])
  expect(errors).toEqual([undefined, undefined])
  expect(router.stats.operationsWaiting).toBe(0)
})
