import { SeededRandom, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { RangeDirectory, type RangeReply, type ReadRequest } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { Router } from '../router.js'

type Serve = (node: number, request: ReadRequest, onReply: (reply: RangeReply) => void) => void

function open(self: number, distances: readonly number[], serve: Serve) {
  const [clock, random] = [new ManualClock(), new SeededRandom(1)]
  const ranges = new RangeDirectory({
    rangeSender: {
      self,
      isUp: () => true,
      send: (node, request, onReply) => {
        serve(node, request as ReadRequest, onReply)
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
  return { clock, router }
}

it.each([
  ['its own node', 1, [0, 0, 0], 1],
  ['the nearest node', 9, [5, 1, 5], 2],
  ['the leader among equals', 9, [5, 5, 5], 3],
])('a stale read asks %s, and the leader if that stays silent', async (_, self, distances, nearest) => {
  const asked: number[] = []
  const { clock, router } = open(self, distances, (node, request, onReply) => {
    asked.push(node)
    if (request.staleMs === undefined) onReply({ kind: 'values', values: [undefined] })
  })
  const errors: unknown[] = []
  router.get('a', 100, (error) => errors.push(error))
  await clock.advance(1)
  router.getStale('a', 5_000, 100, (error) => errors.push(error))
  await clock.advance(200)
  expect(asked).toEqual([3, nearest, 3])
  expect(errors).toEqual([undefined, undefined])
  expect(router.stats.operationsWaiting).toBe(0)
})

it.each([
  ['answers in parts', ['a', 'b', 'c']],
  ['cannot answer one key', ['expiring', 'a', 'b', 'c']],
])('stale reads need no leader if a replica with a slow disk %s', async (_, keys) => {
  const { clock, router } = open(1, [0, 0, 0], (_node, request, onReply) => {
    if (request.staleMs === undefined || request.keys.includes('expiring')) return
    clock.after(10, () => onReply({ kind: 'values', values: [undefined] }))
  })
  const answered: string[] = []
  for (const key of keys) router.getStale(key, 5_000, 1_000, (error) => error ?? answered.push(key))
  await clock.advance(2_000)
  expect(answered).toEqual(['a', 'b', 'c'])
  expect(router.stats.operationsWaiting).toBe(0)
})
