import { Buffer } from 'node:buffer'
import { type Random, silentLogger, sleep, type Version } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { spanContains } from '@cordillera/ranges'
import { oneOf, VirtualCluster } from '@cordillera/simulator'
import { MultiRaftLog } from '@cordillera/storage'
import { expect, test } from 'vitest'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { FULL_SCAN, PREFIX, put } from '../workloads/requests.js'

/**
 * A node without peers skips its syncs, and loses power again and again while it writes, flushes
 * and splits. Each write stores its number under up to three keys, which may be in different
 * ranges. After a crash, the data must be exactly what some prefix of the writes has left.
 */
const KEYS = [...'159AMZahpuz'].map((key) => PREFIX + key)
const SEEDS = Number(process.env.SKIPPED_SYNC_SEEDS ?? 8)
const NEVER = Number.POSITIVE_INFINITY

interface Write {
  readonly keys: readonly string[]
  readonly number: number
  acknowledgedAtMs: number
}

async function start(seed: number) {
  const limits = { stateFlushBytes: (seed % 2 === 0 ? 16 : 256) << 10, stateFlushWaitMsMax: 0 }
  const sizes = { nodes: 1, ranges: 3, limits, segmentBytes: 256 << 10, smallSegmentBytes: 32 << 10 }
  const cluster = new VirtualCluster({ seed, runTurns: eventLoopTurns, skipsSyncs: true, ...sizes })
  const machine = cluster.machines[0]!
  const restart = async (): Promise<CordilleraNode> => {
    machine.start()
    await cluster.clock.runUntil(() => cluster.isReady(), 30_000)
    expect(cluster.failures).toEqual([])
    return machine.node!
  }
  return { cluster, machine, restart }
}

class WriteHistory {
  readonly writes: Write[] = []
  readonly versions: Version[] = []
  /** This many writes were synced on request, or have been seen after a restart. */
  durable = 0
  #nextNumber = 1

  async writeUntilCrash(node: CordilleraNode, cluster: VirtualCluster, random: Random): Promise<void> {
    const { process } = cluster.machines[0]!
    for (;;) {
      const keys = [...new Set(Array.from({ length: 1 + random.below(3) }, () => oneOf(random, KEYS)))]
      const write = { keys, number: this.#nextNumber++, acknowledgedAtMs: NEVER }
      const value = Buffer.from(`${write.number} `.padEnd(oneOf(random, [10, 10, 1_500])))
      const mutations = keys.map((key) => ({ kind: 'put', key, value }) as const)
      this.writes.push(write)
      this.versions.push(await node.router.transactions.write(mutations, NEVER))
      write.acknowledgedAtMs = cluster.clock.now()
      if (random.below(40) === 0) {
        await node.sync()
        this.durable = this.writes.length
      }
      await sleep(process, random.below(100) === 0 ? 1_500 : random.below(20))
    }
  }

  /** Checks the data, drops the writes that it lacks, and returns how many were acknowledged. */
  onRestarted(data: ReadonlyMap<string, number>, keptUntilMs: number): number {
    const kept = 1 + this.writes.findIndex(({ number }) => number === Math.max(...data.values()))
    const lost = this.writes.splice(kept)
    expect(data).toEqual(new Map(this.writes.flatMap(({ keys, number }) => keys.map((key) => [key, number]))))
    expect(kept).toBeGreaterThanOrEqual(this.durable)
    expect(lost[0]?.acknowledgedAtMs ?? NEVER).toBeGreaterThan(keptUntilMs)
    this.durable = kept
    return lost.filter(({ acknowledgedAtMs }) => acknowledgedAtMs < NEVER).length
  }
}

test(
  'a power failure loses only whole writes of the last second, and a kill loses none',
  async () => {
    let lost = 0
    for (let seed = 1; seed <= SEEDS; seed++) {
      const { cluster, machine, restart } = await start(seed)
      const random = cluster.fork()
      const history = new WriteHistory()
      let node = await restart()
      for (let crashes = 1; crashes <= 8; crashes++) {
        void history.writeUntilCrash(node, cluster, random)
        await cluster.clock.runUntil(() => false, random.below(oneOf(random, [50, 2_500])))
        const key = oneOf(random, KEYS)
        const { rangeId } = machine.descriptors.find((descriptor) => spanContains(descriptor, key))!
        if (random.below(2) === 0) node.placement.startOperator({ kind: 'split', rangeId, key }).catch(() => {})
        await cluster.clock.runUntil(() => false, random.below(50))
        const how = oneOf(random, ['killed', 'power-lost', 'power-lost'] as const)
        const keptUntilMs = cluster.clock.now() - (how === 'killed' ? 0 : 1_000)
        machine.crash(how)
        // With this clock, only the oracle's stored bound keeps versions from repeating.
        if (random.below(3) === 0) machine.clock.jump(-crashes * 3_600_000)
        node = await restart()
        const { entries } = await cluster.settle(node.router.scan(FULL_SCAN, NEVER), 60_000)
        const numberOf = (value: Uint8Array) => Number(Buffer.from(value).toString())
        lost += history.onRestarted(new Map(entries.map(({ key, value }) => [key, numberOf(value!)])), keptUntilMs)
      }
      expect(history.versions, `seed ${seed}`).toEqual([...new Set(history.versions)].sort((a, b) => a - b))
    }
    expect(lost).toBeGreaterThan(SEEDS)
  },
  SEEDS * 10_000,
)

test('versions do not repeat if the power fails just after the oracle has raised its bound', async () => {
  const { cluster, machine, restart } = await start(1)
  const write = (node: CordilleraNode) => cluster.settle(put(node, KEYS[0]!, '1', NEVER, {}), 10_000)
  const node = await restart()
  await cluster.clock.runUntil(() => false, 20_000)
  const lost = await write(node)
  machine.logDisk.crash({ keep: 'none' })
  machine.crash('power-lost')
  machine.clock.jump(-3_600_000)
  expect(await write(await restart())).toBeGreaterThan(lost)
})

// A large flush writes its ranges one after the other, so the log must have what the rest lack.
test('the state on disk is never ahead of the log', async () => {
  const { cluster, machine, restart } = await start(1)
  const node = await restart()
  for (let i = 0; i < 5; i++) await cluster.settle(put(node, KEYS[0]!, '1', NEVER, {}), 10_000)
  const flushed = await cluster.settle(machine.replicas[0]!.shared.stateStore.flush(), 10_000)
  machine.logDisk.crash({ keep: 'none' })
  machine.crash('power-lost')
  const options = { disk: machine.logDisk, clock: cluster.clock, logger: silentLogger }
  const { groups } = await cluster.settle(MultiRaftLog.open(options), 10_000)
  for (const [replicaId, index] of flushed) expect(groups.get(replicaId)!.lastIndex).toBeGreaterThanOrEqual(index)
})

test('a loop of awaited puts needs less than one sync for ten of them', async () => {
  const { cluster, machine, restart } = await start(1)
  const node = await restart()
  const before = machine.logDisk.counts.sync
  for (let i = 0; i < 1_000; i++) await cluster.settle(put(node, KEYS[0]!, '1', NEVER, {}), 10_000)
  expect(machine.logDisk.counts.sync - before).toBeLessThan(100)
})
