import { Buffer } from 'node:buffer'
import { spanContains } from '@cordillera/ranges'
import { expect, test, vi } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { PREFIX, put, seenOf } from '../workloads/requests.js'

const KEY = `${PREFIX}u`

/** Returns a follower that has just served a stale read. */
async function start() {
  const cluster = new SimulatedCluster({ seed: 3, runTurns: eventLoopTurns, ranges: 2 })
  const { clock, machines } = cluster
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  await cluster.settle(put(machines[0]!.node!, KEY, 'old', clock.now() + 9_000, {}), 9_000)
  const replicaOn = ({ replicas }: (typeof machines)[number]) =>
    replicas.find(({ descriptor }) => spanContains(descriptor, KEY))!
  const follower = machines.find((machine) => replicaOn(machine).core.role !== 'leader')!
  const { router } = follower.node!
  const read = (staleMs: number) => {
    const answer = new Promise((resolve) => {
      router.getStale(KEY, staleMs, follower.clock.now() + 500, (error, found) =>
        resolve(error?.code ?? seenOf(found).value),
      )
    })
    return cluster.settle(answer, 600)
  }
  const killOthers = (): void => {
    for (const machine of machines) if (machine !== follower) machine.crash('killed')
  }
  expect(await read(5_000)).toBe('old')
  const pass = (ms: number) => clock.runUntil(() => false, ms)
  return { cluster, follower, replica: replicaOn(follower), router, read, killOthers, pass }
}

test('a follower answers alone until the bound has passed', async () => {
  const { read, killOthers, pass, router } = await start()
  killOthers()
  await pass(3_000)
  expect(await read(2_000)).toBe('UNAVAILABLE')
  expect(await read(5_000)).toBe('old')
  await pass(2_000)
  expect(await read(5_000)).toBe('UNAVAILABLE')
  const pending = read(60_000)
  router.close()
  expect(await pending).toBe('UNAVAILABLE')
})

test('the time that a machine has slept counts towards the bound', async () => {
  const { follower, read, killOthers } = await start()
  killOthers()
  vi.spyOn(follower.clock, 'upMs').mockImplementation(() => follower.clock.now() + 3_600_000)
  expect(await read(5_000)).toBe('UNAVAILABLE')
})

test('a follower does not read past an intent, whose transaction may have committed', async () => {
  const { cluster, follower, replica, router, read, killOthers } = await start()
  const mutations = [`${PREFIX}1`, KEY].map((key) => ({ kind: 'put' as const, key, value: Buffer.from('new') }))
  router.transactions.write(mutations, follower.clock.now() + 5_000).catch(() => {})
  expect(await cluster.clock.runUntil(() => replica.state.metadata.transactions.hasIntents, 1_000)).toBe(true)
  killOthers()
  expect(await read(5_000)).toBe('UNAVAILABLE')
})

test('a key that needs the leader does not make concurrent reads fail', async () => {
  const { cluster, follower, router, read, killOthers, pass } = await start()
  await cluster.settle(put(follower.node!, `${KEY}2`, 'v', follower.clock.now() + 5_000, { ttlMs: 60_000 }), 5_000)
  await pass(500)
  killOthers()
  router.getStale(`${KEY}2`, 5_000, follower.clock.now() + 500, () => {})
  expect(await read(5_000)).toBe('old')
})

test('a stale read does not return an expired entry', async () => {
  const { cluster, follower, read, pass } = await start()
  await cluster.settle(put(follower.node!, KEY, 'brief', follower.clock.now() + 5_000, { ttlMs: 1_000 }), 5_000)
  await pass(500)
  expect(await read(60_000)).toBe('brief')
  await pass(1_000)
  expect(await read(60_000)).toBe(null)
})
