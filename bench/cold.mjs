import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { resolve } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { connect } from 'cordillera'
import { bin, LocalCluster } from '../tools/local-cluster.mjs'
import { MemoryGroup } from './cold/memory-group.mjs'
import { readFlags } from './support/flags.mjs'
import { Latencies } from './support/latencies.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'

/**
 * One node with four times as much data as memory serves random gets. Three probes show how much
 * those delay requests that need nothing from the disk.
 */
const flags = readFlags('cold', {
  'limit-mib': { help: 'memory of the node, with its page cache', default: 256 },
  seconds: { help: 'length of each measurement', default: 8, quick: 2 },
  against: { help: 'also measure the build in this checkout' },
  group: { help: 'the parent control group, as a path' },
})

const LIMIT_BYTES = flags['limit-mib'] * 2 ** 20
const VALUE = randomBytes(1_024)
const ENTRIES = (4 * LIMIT_BYTES) / VALUE.length
const BATCH = 512
const CHAINS = 64
const WARMUP_MS = 2_000
const PROBE_PAUSE_MS = 2

/** Ascending hexadecimal keys, which fill the first half of the initial ranges. */
const keyOf = (i) =>
  Math.floor((i / ENTRIES) * 2 ** 32)
    .toString(16)
    .padStart(8, '0')

async function main(group) {
  const directory = makeRunDirectory(flags.data)
  const memory = ['--memory-mib', `${Math.max(16, flags['limit-mib'] >> 3)}`]
  const cluster = await LocalCluster.create({ directory, nodes: 1, initialRanges: 64, flags: memory })
  const [node] = cluster.nodes
  const setups = [4, 16].map((threads) => ({ build: 'this', bin, threads }))
  if (flags.against)
    setups.unshift({ build: 'other', bin: resolve(flags.against, 'packages/cordillera/dist/bin.js'), threads: 4 })
  const rows = []
  try {
    node.start()
    await useAndStop(node, fill)
    for (const { build, bin, threads } of setups) {
      // Pages that were cached outside the group would not count against its limit.
      execFileSync('find', [node.dataPath, ...'-type f -exec dd if={} iflag=nocache count=0 status=none ;'.split(' ')])
      process.env.UV_THREADPOOL_SIZE = `${threads}`
      node.bin = bin
      node.start()
      group.add(node.pid)
      for (const row of await useAndStop(node, measure)) rows.push({ build, threads, ...row })
    }
  } finally {
    await cluster.close()
  }
  console.table(rows)
  if (!flags.quick) recordRun({ ...describeRun(), benchmark: 'cold', limitMiB: flags['limit-mib'], rows })
}

async function useAndStop(node, use) {
  await node.waitUntilReady(120_000)
  const db = connect([node.peerAddress], { valueEncoding: 'buffer' })
  const result = await use(db).finally(() => db.close())
  await node.stop()
  return result
}

async function fill(db) {
  await db.put('x-hot', VALUE)
  for (let at = 0; at < ENTRIES; at += BATCH) {
    await db.batch(Array.from({ length: BATCH }, (_, i) => ({ type: 'put', key: keyOf(at + i), value: VALUE })))
  }
}

async function measure(db) {
  const get = async (key) => {
    if (!(await db.get(key))?.equals(VALUE)) throw new Error(`the value of ${key} is wrong`)
  }
  await get('x-hot')
  return Promise.all([
    repeat('cold get', CHAINS, () => get(keyOf(Math.floor(Math.random() * ENTRIES)))),
    repeat('hot get', 1, () => get('x-hot')),
    repeat('hot get, cold range', 1, () => get(keyOf(0))),
    repeat('put', 1, () => db.put(keyOf(1), VALUE)),
  ])
}

async function repeat(request, chains, run) {
  const opensAt = performance.now() + WARMUP_MS
  const closesAt = opensAt + flags.seconds * 1_000
  const latencies = new Latencies()
  const chain = async () => {
    for (let startedAt = performance.now(); startedAt < closesAt; startedAt = performance.now()) {
      await run()
      if (startedAt >= opensAt) latencies.record(performance.now() - startedAt)
      if (chains === 1) await pause(PROBE_PAUSE_MS)
    }
  }
  await Promise.all(Array.from({ length: chains }, chain))
  const perSecond = Math.round(latencies.count / flags.seconds)
  return { request, perSecond, p50Ms: latencies.percentile(50), p99Ms: latencies.percentile(99) }
}

function createGroup() {
  try {
    return new MemoryGroup(LIMIT_BYTES, flags.group)
  } catch (error) {
    console.error(`Nothing was measured, because no memory-limited control group can be created: ${error.message}`)
    console.error('Run as root on Linux. With cgroup v2, add --group /sys/fs/cgroup.')
    process.exit(1)
  }
}

const group = createGroup()
await main(group).finally(() => group.remove())
