/**
 * Measures CPU time per write, on in-memory disks and without sockets.
 *
 * - `apply`: one replica applies entries of 1, 16 and 64 writes.
 * - `ready loop`: three stores with 16 ranges propose, append and apply each write.
 *
 * Bundle this file with `npx rolldown FILE --platform node --format esm -o bench.mjs`, then run
 * `node bench.mjs`.
 */
import { Buffer } from 'node:buffer'
import { ENTRY_HEADER_BYTES, type Entry, EntryType, sealEntry } from '@cordillera/raft-core'
import { joinBlocks, WriteBlockBuilder } from '@cordillera/ranges'
import { EntryApplier } from './entry-applier.js'
import { keyIn, Stores } from './testing/stores.js'

const VALUE = Buffer.alloc(256, 'v')
const KEYS = 10_000
/** Per round. */
const WRITES = 32_000
const ROUNDS = 6

/** Takes the fastest round after a warm-up, since noise only adds time. */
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
  const { rangeId, epoch } = stores.descriptors[1]!
  const replica = stores.stores.get(1)!.replicas.replica(rangeId)!
  // Keep the ready loop from applying entries of its own.
  replica.close()
  const applier = new EntryApplier(replica)
  let [index, timestamp] = [replica.state.appliedIndex, 0]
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

async function benchReadyLoop(running: number): Promise<void> {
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
      while (sent < end && sent - answered < running) send()
      await stores.clock.next()
    }
  })
  console.log(`ready loop, ${running} writes under way: ${cpu} µs a write, all three stores`)
}

for (const perEntry of [1, 16, 64]) await benchApply(perEntry)
for (const running of [64, 1024]) await benchReadyLoop(running)
