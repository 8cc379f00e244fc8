import { Buffer } from 'node:buffer'
import type { CordilleraNode } from '@cordillera/node'
import { keyspacePrefix } from '@cordillera/ranges'
import { beforeEach, expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/** The gauges behind the alerts rise during an incident, and return to 0 after it. */
let cluster: SimulatedCluster

beforeEach(async () => {
  cluster = new SimulatedCluster({ seed: 3, runTurns: eventLoopTurns, ranges: 2 })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  await cluster.clock.run(10_000)
})

const sum = (name: keyof ReturnType<CordilleraNode['metrics']>): number =>
  cluster.nodes().reduce((total, node) => total + node.metrics()[name], 0)

async function writeAndWait(ms: number): Promise<void> {
  const put = { kind: 'put', key: `${keyspacePrefix('default')}a`, value: Buffer.from('b') } as const
  await cluster.settle(cluster.nodes()[0]!.router.transactions.write([put], cluster.clock.now() + 9_000), 10_000)
  await cluster.clock.run(ms)
}

test('lost nodes show as lag and missing replicas, and then as missing leaders', async () => {
  const gauges = () => [sum('links_down'), sum('ranges_under_replicated'), sum('replicas_without_leader')]
  expect(gauges()).toEqual([0, 0, 0])
  const [, second, third] = cluster.machines
  third!.crash('killed')
  await writeAndWait(15_000)
  expect(gauges()).toEqual([2, 3, 0])
  expect(sum('replica_lag_entries')).toBeGreaterThan(0)

  second!.crash('power-lost')
  await cluster.clock.run(9_000)
  expect(sum('replicas_without_leader')).toBe(0)
  await cluster.clock.run(20_000)
  expect(gauges()).toEqual([2, 0, 3])

  second!.start()
  third!.start()
  await cluster.clock.run(30_000)
  expect([...gauges(), sum('replica_lag_entries')]).toEqual([0, 0, 0, 0])
})

test('ranges count as unsafe while a node runs on the host of another one', async () => {
  const moveTo = async (hosts: string[]) => {
    for (const [at, machine] of cluster.machines.entries()) {
      machine.crash('killed')
      machine.locality = `host=${hosts[at]}`
      machine.start()
    }
    await cluster.clock.run(30_000)
    return sum('ranges_zone_loss_unsafe')
  }
  expect(sum('ranges_zone_loss_unsafe')).toBe(0)
  expect(await moveTo(['w1', 'w3', 'w3'])).toBe(3)
  expect(await moveTo(['w1', 'w2', 'w3'])).toBe(0)
})

test('the safe point ages while a snapshot is held, but not while the cluster is idle', async () => {
  const node = cluster.nodes()[0]!
  await writeAndWait(60_000)
  expect(node.metrics().safe_point_age_seconds).toBeLessThan(15)
  node.snapshots.open(0, cluster.clock.now() + 5_000, () => {})
  await cluster.clock.run(60_000)
  await writeAndWait(15_000)
  expect(node.metrics().safe_point_age_seconds).toBeGreaterThan(55)
})
