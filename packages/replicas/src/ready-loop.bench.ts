/**
 * What Raft and the state cost without sockets, on disks in memory (which cost time, too): CPU a write, in µs.
 *
 * - `apply`: one replica's committed entries of 1, 16 and 64 writes take effect (`EntryApplier`).
 * - `ready loop`: three stores in this process, 16 ranges; a write is proposed, appended three times, acknowledged and applied
 *   three times. Messages are handed over as objects; turns and timers are those of a virtual clock.
 *
 * Run by hand: `npx rolldown packages/replicas/src/ready-loop.bench.ts --platform node --format esm -o bench.mjs`, then
 * `node bench.mjs`.
 */
import { Buffer } from 'node:buffer'
import { ENTRY_HEADER_BYTES, type Entry, EntryType, sealEntry } from '@cordillera/raft-core'
import { joinBlocks, WriteBlockBuilder } from '@cordillera/ranges'
import { EntryApplier } from './entry-applier.js'
import { Proposals } from './proposals.js'
import { keyIn, Stores } from './testing/stores.js'
import { TimestampOrder } from './timestamp-order.js'

const VALUE = Buffer.alloc(256, 'v')
const KEYS = 10_000
/** In a round. */
const WRITES = 32_000
const ROUNDS = 6

/** The least of all rounds but the first: what else the machine does only adds. */
async function leastCpu(run: (round: number) => Promise<void> | void): Promise<string> {
  let least = Number.POSITIVE_INFINITY
  for (let round = 0; round < ROUNDS; round++) {
    const before = process.cpuUsage()
    await run(round)
    const { user, system } = process.cpuUsage(before)
    if (round > 0) least = Math.min(least, (user + system) / WRITES)
  }
  return least.toFixed(2)
}

async function benchApply(perEntry: number): Promise<void> {
  const stores = await Stores.open(1, 1)
  const { state: store } = stores.stores.get(1)!
  const { rangeId, epoch } = stores.descriptors[1]!
  const state = [...store.replicas.values()].find(({ descriptor }) => descriptor.rangeId === rangeId)!
  const unexpected = (): never => {
    throw new Error('commands alone are applied here')
  }
  const applier = new EntryApplier({
    ...{ state, store, order: new TimestampOrder(), proposals: new Proposals() },
    ...{ refused: unexpected, onReplicasChanged: unexpected, onSplit: unexpected, onMerged: unexpected },
    onAdminApplied: unexpected,
  })
  let [index, timestamp] = [state.appliedIndex, 0]
  const builder = new WriteBlockBuilder(epoch.version, { nodeId: 1, incarnation: 1 })
  const makeEntry = (): Entry => {
    const blocks = Array.from({ length: perEntry }, () => {
      return builder.put(++timestamp, `k${(timestamp * 7919) % KEYS}`, VALUE).take(Math.max(1, timestamp - 1000))
    })
    return sealEntry(1, ++index, EntryType.command, joinBlocks(ENTRY_HEADER_BYTES, timestamp - perEntry + 1, blocks))
  }
  const rounds = Array.from({ length: ROUNDS }, () => Array.from({ length: WRITES / perEntry }, makeEntry))
  const cpu = await leastCpu((round) => {
    for (const entry of rounds[round]!) applier.apply(entry)
  })
  console.log(`apply, ${perEntry} writes an entry: ${cpu} µs a write`)
}

async function benchReadyLoop(underWay: number): Promise<void> {
  const stores = await Stores.open(3, 16)
  await stores.untilLed()
  const ranges = stores.descriptors.slice(1)
  const leaders = ranges.map(({ rangeId }) => stores.leaderOf(rangeId)!.replicas)
  const builder = new WriteBlockBuilder(ranges[0]!.epoch.version)
  let [sent, answered] = [0, 0]
  const send = (): void => {
    const at = sent++ % ranges.length
    const block = builder.put(0, keyIn(ranges[at]!, `${(sent * 7919) % KEYS}`), VALUE).take()
    leaders[at]!.execute({ kind: 'write', rangeId: ranges[at]!.rangeId, count: 1, block }, ({ kind }) => {
      if (kind !== 'written') throw new Error(`a write was answered with ${kind}`)
      answered++
    })
  }
  const cpu = await leastCpu(async (round) => {
    const end = (round + 1) * WRITES
    while (answered < end) {
      while (sent < end && sent - answered < underWay) send()
      await stores.clock.next()
    }
  })
  console.log(`ready loop, ${underWay} writes under way: ${cpu} µs a write, all three stores`)
}

for (const perEntry of [1, 16, 64]) await benchApply(perEntry)
for (const underWay of [64, 1024]) await benchReadyLoop(underWay)
