import { InvariantViolation, type Key, NO_BYTES, promised } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { KEY_BYTES_MAX, WriteBlockBuilder } from '@cordillera/ranges'
import { MultiRaftHost } from '@cordillera/replicas'
import { StateStore } from '@cordillera/storage'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

const [GOOD, BAD] = ['default\x00good', 'default\x00poison']
const TIMEOUT_MS = 5_000

let cluster: SimulatedCluster
beforeEach(async () => {
  cluster = new SimulatedCluster({ seed: 7, runTurns: eventLoopTurns, ranges: 1 })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
})
afterEach(() => vi.restoreAllMocks())

const deadlineMs = () => cluster.clock.now() + TIMEOUT_MS
const put = ({ router }: CordilleraNode, key: Key) => promised((done) => router.put(key, NO_BYTES, deadlineMs(), done))
const get = ({ router }: CordilleraNode, key: Key) => promised((done) => router.get(key, deadlineMs(), done))
const scan = ({ router }: CordilleraNode, start: Key) =>
  router.scan({ start, end: null, at: 0, reverse: false, limit: 1, bytesMax: 100, values: true }, deadlineMs())

function codesOf(...calls: Promise<unknown>[]): Promise<string[]> {
  const codes = calls.map((call) => call.then(() => 'ok').catch(({ code }) => code))
  return cluster.settle(Promise.all(codes), 2 * TIMEOUT_MS)
}

/** Makes a method throw on all nodes whenever its arguments contain the bad key. */
function plantBug(prototype: object, name: string): void {
  const methods = prototype as Record<string, (...args: unknown[]) => unknown>
  const original = methods[name]!
  vi.spyOn(methods, name).mockImplementation(function (this: unknown, ...args) {
    if (JSON.stringify(args).includes('poison')) throw new InvariantViolation('a planted bug')
    return original.apply(this, args)
  })
}

function total(metric: 'internal_errors_total' | 'replicas_quarantined'): number {
  return cluster.nodes().reduce((sum, node) => sum + node.metrics()[metric], 0)
}

it.each([
  ['reading a key', StateStore.prototype, 'read', get],
  ['scanning', StateStore.prototype, 'readPage', scan],
  ['encoding a write', WriteBlockBuilder.prototype, 'put', put],
])('a bug in %s fails only the calls that meet it', async (_, prototype, method, call) => {
  plantBug(prototype, method)
  for (const node of cluster.nodes())
    expect(await codesOf(call(node, GOOD), call(node, BAD), call(node, GOOD))).toEqual(['ok', 'INTERNAL', 'ok'])
  expect([cluster.nodes().length, total('replicas_quarantined'), total('internal_errors_total')]).toEqual([3, 0, 3])
  expect(cluster.failures).toEqual(Array(3).fill(expect.stringMatching(/internal-error.*a planted bug/)))
})

it("a bug in the handler of another node's request fails only that request", async () => {
  await codesOf(...cluster.nodes().map((node) => get(node, GOOD)))
  const gateway = cluster.nodes().find(({ router, identity }) => router.leaderOf(2) !== identity.nodeId)!
  plantBug(MultiRaftHost.prototype, 'execute')
  expect(await codesOf(scan(gateway, BAD), scan(gateway, GOOD))).toEqual(['INTERNAL', 'ok'])
  expect([cluster.nodes().length, total('internal_errors_total')]).toEqual([3, 1])
})

it('a put of a key above the limit does not take the puts beside it along', async () => {
  const node = cluster.nodes()[0]!
  expect(await codesOf(put(node, GOOD + 'k'.repeat(KEY_BYTES_MAX)), put(node, GOOD))).toEqual(['KEY_TOO_LARGE', 'ok'])
  expect(cluster.failures).toEqual([])
})

it('a callback that throws does not keep the calls beside it from their answers', async () => {
  const bug = (): void => expect.fail('a planted bug')
  for (const node of cluster.nodes()) {
    node.router.put(BAD, NO_BYTES, deadlineMs(), bug)
    expect(await codesOf(put(node, GOOD))).toEqual(['ok'])
    node.router.get(BAD, deadlineMs(), bug)
    expect(await codesOf(get(node, GOOD))).toEqual(['ok'])
  }
  expect([cluster.nodes().length, total('internal_errors_total')]).toEqual([3, 6])
})
