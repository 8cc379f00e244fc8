import { Buffer } from 'node:buffer'
import type { Key, Version } from '@cordillera/base'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

const KEYS = ['default\x000a', 'default\x001a']
const MINUTE_MS = 60_000

let cluster: SimulatedCluster

const settle = <T>(promise: Promise<T>) => cluster.settle(promise, 20_000)
const until = async (isSo: () => boolean) => expect(await cluster.clock.runUntil(isSo, 60_000)).toBe(true)

async function done(command: { kind: 'split'; rangeId: number; key: Key } | { kind: 'merge'; rangeId: number }) {
  const { placement } = cluster.nodes()[0]!
  const { operatorId } = await settle(placement.startOperator(command))
  expect((await settle(placement.awaitOperator(operatorId, 15_000))).state).toBe('done')
}

/** Sends a put whose idempotency id depends only on the key. */
function request(node: number, key: Key): Promise<Version> {
  const idempotency = Buffer.alloc(32, key)
  const written = new Promise<Version>((resolve, reject) => {
    const onDone = (error: unknown, version: Version): void => (error ? reject(error) : resolve(version))
    cluster
      .nodes()
      [node]!.router.put(key, Buffer.from('v'), cluster.clock.now() + 10_000, onDone, { guard: { idempotency } })
  })
  return settle(written)
}

async function recordsLeft(): Promise<number> {
  let count = 0
  for (const { engine } of cluster.machines) {
    const snapshot = engine.snapshot()
    const iterator = snapshot.iterate({ start: 'i', end: 'j', reverse: false })
    count += (await settle(iterator.next(100))).length
    await settle(iterator.close())
    await settle(snapshot.close())
  }
  return count
}

/** Returns the versions of the first answers. */
async function repeatThroughChanges(): Promise<Version[]> {
  cluster = new SimulatedCluster({ seed: 7, runTurns: eventLoopTurns, nodes: 3, ranges: 3 })
  cluster.startAll()
  await until(() => cluster.isReady())
  const first = [await request(0, KEYS[0]!), await request(0, KEYS[1]!)]
  const answersAgain = async () => {
    for (const node of [0, 1, 2]) expect([await request(node, KEYS[0]!), await request(node, KEYS[1]!)]).toEqual(first)
  }
  await answersAgain()
  await done({ kind: 'split', rangeId: 2, key: 'default\x001' })
  await answersAgain()
  await done({ kind: 'merge', rangeId: 2 })
  await answersAgain()
  for (const machine of cluster.machines) machine.clock.jump(60 * MINUTE_MS)
  for (const machine of cluster.machines) machine.crash('power-lost')
  for (const machine of cluster.machines) machine.start()
  await until(() => cluster.isReady())
  await answersAgain()
  cluster.machines[2]!.wipe()
  cluster.machines[2]!.start()
  await until(() => cluster.nodes().length === 3 && cluster.isReady())
  await answersAgain()
  return first
}

test('a repeated request gets its first answer after splits, merges and moves', async () => {
  await repeatThroughChanges()
  expect(cluster.failures).toEqual([])
})

test('the first answer expires on every replica', { tags: 'nightly', timeout: 300_000 }, async () => {
  const first = await repeatThroughChanges()
  await cluster.clock.run(5 * MINUTE_MS)
  expect(await recordsLeft()).toBeGreaterThan(0)
  await cluster.clock.run(40 * MINUTE_MS)
  expect(await recordsLeft()).toBe(0)
  expect(await request(0, KEYS[0]!)).toBeGreaterThan(first[0]!)
  expect(cluster.failures).toEqual([])
})
