import { Buffer } from 'node:buffer'
import { type Key, sleep } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { SyncLocalReader } from '@cordillera/replicas'
import { StateStore } from '@cordillera/storage'
import { afterEach, expect, it, vi } from 'vitest'
import { runSeed } from '../run-seed.js'
import { drawOptions } from '../seed-options.js'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { FULL_SCAN, PREFIX, put, scanAll } from '../workloads/requests.js'

const [LEFT, RIGHT] = ['1', 'u'].map((key) => PREFIX + key) as [Key, Key]

let cluster: SimulatedCluster | undefined
afterEach(() => {
  vi.restoreAllMocks()
  expect([...(cluster?.failures ?? []), ...(cluster?.checker.violations ?? [])]).toEqual([])
})

const settle = <T>(promise: Promise<T>): Promise<T> => cluster!.settle(promise, 30_000)
const deadlineMs = (): number => cluster!.clock.now() + 10_000
const write = (node: CordilleraNode, key: Key, value: string, guard = {}) => put(node, key, value, deadlineMs(), guard)

function directly({ syncReader }: CordilleraNode, key: Key, at = 0): string | undefined {
  const found = syncReader.tryGet(key, at)
  return typeof found === 'object' ? Buffer.from(found.value).toString() : found
}

async function loneNode(late = 0): Promise<CordilleraNode> {
  cluster = new SimulatedCluster({ seed: 3, runTurns: eventLoopTurns, nodes: 1, late, ranges: 2 })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster!.isReady(), 30_000)).toBe(true)
  const node = cluster.nodes()[0]!
  for (const key of [LEFT, RIGHT]) await settle(write(node, key, 'old'))
  return node
}

it.each([2, 3])('direct reads keep the one order under faults (seed %i)', async (seed) => {
  const tryGet = vi.spyOn(SyncLocalReader.prototype, 'tryGet')
  const { violations } = await runSeed({ options: drawOptions(seed, 'lone'), runTurns: eventLoopTurns })
  expect(violations).toEqual([])
  expect(tryGet.mock.results.filter(({ value }) => value !== 'deferred').length).toBeGreaterThan(20)
})

it('a direct read is deferred while a write of its key has a timestamp, and no other is', async () => {
  const node = await loneNode()
  const written = write(node, LEFT, 'new')
  expect(await cluster!.clock.runUntil(() => directly(node, LEFT) !== 'old', 1_000)).toBe(true)
  const { version } = node.syncReader.tryOpenSnapshot()!
  expect([directly(node, LEFT), directly(node, LEFT, version), directly(node, `${LEFT}b`)]).toEqual([
    'deferred',
    'deferred',
    undefined,
  ])
  await settle(written)
  expect([directly(node, LEFT), directly(node, LEFT, version)]).toEqual(['new', 'new'])
})

it('a direct get judges an expiry at a fresh timestamp', async () => {
  const node = await loneNode()
  await settle(write(node, LEFT, 'brief', { ttlMs: 100 }))
  expect(directly(node, LEFT)).toBe('brief')
  await settle(sleep(cluster!.clock, 101))
  expect(directly(node, LEFT)).toBeUndefined()
})

it('a direct snapshot holds the safe point until it is closed', async () => {
  const node = await loneNode()
  const { version, close } = node.syncReader.tryOpenSnapshot()!
  const readAfterAWhile = async () => {
    await write(node, LEFT, 'new')
    await sleep(cluster!.clock, 10_000)
    return node.router.getAt(LEFT, version, deadlineMs()).then(
      (found) => Buffer.from(found!.value).toString(),
      ({ code }) => code,
    )
  }
  expect(await settle(readAfterAWhile())).toBe('old')
  close()
  expect(await settle(readAfterAWhile())).toBe('SNAPSHOT_EXPIRED')
})

it('a direct scan goes on after the end of its range', async () => {
  const node = await loneNode()
  expect(node.router.rangeOf(LEFT)).not.toBe(node.router.rangeOf(RIGHT))
  const { entries } = await settle(scanAll(node, FULL_SCAN, deadlineMs()))
  expect(entries.map(({ key }) => key)).toEqual([LEFT, RIGHT])
})

it('a direct read leaves a slow disk to a request', async () => {
  const node = await loneNode()
  const { version } = node.syncReader.tryOpenSnapshot()!
  vi.spyOn(StateStore.prototype, 'mayWaitFor').mockReturnValue(true)
  expect([directly(node, LEFT), directly(node, LEFT, version)]).toEqual(['deferred', 'deferred'])
})

it('direct reads and timestamps end when the node gets peers', async () => {
  const node = await loneNode(2)
  const { version } = node.syncReader.tryOpenSnapshot()!
  expect(directly(node, LEFT)).toBe('old')
  for (const machine of cluster!.machines.slice(1)) machine.start()
  const hasGrown = (): boolean =>
    [...node.router.descriptors()].every(({ replicas }) => replicas.filter(({ type }) => type === 'voter').length === 3)
  expect(await cluster!.clock.runUntil(hasGrown, 120_000)).toBe(true)
  await settle(write(node, LEFT, 'new'))
  for (const one of cluster!.nodes()) {
    expect([directly(one, LEFT), directly(one, LEFT, version)]).toEqual(['deferred', 'deferred'])
    expect(one.syncReader.tryOpenSnapshot()).toBeUndefined()
  }
})
