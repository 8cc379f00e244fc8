import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { cpuSecondsOf, LocalCluster } from '../tools/local-cluster.js'
import { compiled } from '../tools/paths.js'
import { KEY_BYTES, KEY_ORDERS } from './grow/keys.js'
import { readFlags } from './support/flags.js'
import { JobProcess } from './support/job-process.js'
import { NOT_STEADY, ROUND_OPTIONS, steadyMedians } from './support/rounds.js'
import { makeRunDirectory } from './support/run-directory.js'
import { formatRows } from './support/summary.js'
import { anonymousMiB, diskBytes, readBytes, requestedBytes, writtenBytes } from './support/usage.js'
import { VALUE_KINDS, valuePool } from './support/values.js'

/**
 * Fills one store after the other, and measures it at each size. It needs about 25 GB of disk.
 * - `CPU µs` and `written` are per entry and copy. `written` is a multiple of the entry's size.
 * - `gets/s` is one measurement right after the load. Its code has been warmed up before the load.
 * - `puts/s`, `scan/s` and `gets rest` are medians of rounds that go on until the rate is steady.
 * - `gets rest` are gets per second after the disk has come to rest, which took `settle s`.
 * - `p99 load` and `p99 rest` are milliseconds, for 100 gets a second during and after the load.
 * - `anon MiB` is the peak anonymous memory of the largest process.
 *
 * At the last size, it restarts the store. `start s` and `MB read` count until the first get has
 * returned. The page cache stays warm, and `MB read` is that of the process that read most. The
 * gets that follow show the cold process on purpose.
 */
const flags = readFlags('grow', {
  millions: { help: 'sizes, in millions of entries', default: '0.3,1,3,6', quick: '0.01,0.02' },
  order: { help: 'order of the keys', oneOf: Object.keys(KEY_ORDERS), default: 'ascending' },
  values: { help: 'documents of 1 kB, or 256 bytes', oneOf: Object.keys(VALUE_KINDS), default: 'json' },
  stores: {
    help: 'what to fill',
    listOf: ['cluster', 'node', 'open', 'classic-level'],
    default: 'cluster,classic-level',
  },
  ranges: { help: 'spread random keys over this many ranges, without placement', default: 0 },
  seconds: { help: 'length of a single measurement', default: 5, quick: 0.2 },
  round: { help: 'seconds of each round of a repeated one', default: 2, quick: 0.2 },
  ...ROUND_OPTIONS,
  rate: { help: 'limit the load to this many entries a second', default: 0 },
  rest: { help: 'most seconds to wait for the disk to come to rest', default: 240, quick: 0 },
})

const ENTRY_BYTES = KEY_BYTES + valuePool(flags.values).meanBytes
/** The other stores run in the client's process. */
const NODE_COUNTS = { cluster: 3, node: 1 }
/** A slow start is a result, so the benchmark waits for it. */
const RESTART_MS_MAX = 3_600_000
/** The gets warm up on this many entries, or on a tenth of the first size if that is less. */
const WARM_UP_ENTRIES = 20_000
const SAMPLE_MS = 250
/** The stores are at rest once they read and write less than this in `REST_SECONDS` of gets. */
const REST_BYTES_MAX = 8 << 20
const REST_SECONDS = 5
const COLUMNS = [
  ['millions', 'millions', 2],
  [' load/s', 'loadPerSec', 0],
  ['CPU µs', 'cpuMicros', 1],
  ['written', 'writtenRatio', 1],
  [' gets/s', 'getsPerSec', 0],
  ['p99 ms', 'getP99Ms', 1],
  ['puts/s', 'putsPerSec', 0],
  ['p99 ms', 'putP99Ms', 1],
  [' scan/s', 'scanPerSec', 0],
  ['settle s', 'settleSec', 0],
  ['gets rest', 'restGetsPerSec', 0],
  ['p99 load', 'loadP99Ms', 1],
  ['p99 rest', 'restP99Ms', 1],
  ['anon MiB', 'memoryMiB', 0],
  ['raw GB', 'rawGB', 2],
  ['disk GB', 'diskGB', 2],
  ['of raw', 'diskRatio', 2],
  ['', 'note'],
]
const RESTART_COLUMNS = [
  ['', 'name'],
  ['start s', 'startSec', 2],
  ['MB read', 'readMB', 1],
  ['gets/s', 'perSec', 0],
  ['p99 ms', 'p99Ms', 1],
  ['anon MiB', 'memoryMiB', 0],
]

const { order, values, stores, ranges, seconds, rate, rest } = flags
const sizes = flags.millions.split(',').map((millions) => Math.round(millions * 1e6))
if (!sizes.every((size, i) => size > (sizes[i - 1] ?? 1))) throw new Error('--millions must be rising numbers')
if (ranges > 0 && order !== 'random') throw new Error('--ranges needs --order random')

async function main() {
  const directory = makeRunDirectory(flags.data)
  for (const store of stores) await grow(store, join(directory, store))
}

async function grow(store, path) {
  // Hexadecimal keys fall into the first half of the initial ranges.
  const initialRanges = 2 * ranges || undefined
  const nodes = NODE_COUNTS[store]
  const cluster = nodes && (await LocalCluster.create({ directory: path, nodes, initialRanges }))
  const place = { store, path, addresses: cluster?.nodes.map((node) => node.peerAddress) }
  let client = await startClient()
  try {
    await cluster?.start()
    if (cluster !== undefined && ranges > 0) await stopPlacement(cluster.nodes[0])
    await client.do({ kind: 'open', entries: 0, ...place })
    const pids = holdersOf(cluster, client)
    const warmEntries = Math.min(WARM_UP_ENTRIES, Math.ceil(sizes[0] / 10))
    await client.do({ kind: 'load', entries: warmEntries, rate })
    const warmUp = await steadyRate(client, 'get')
    console.log(`\n${store}, ${order} keys, ${values} values\n${formatRows([], COLUMNS)}`)
    for (const [i, entries] of sizes.entries()) {
      const loading = await measureLoad(client, pids, sizes[i - 1] ?? warmEntries, entries)
      const serving = await measureOperations(client, pids, warmUp)
      const [bytes, rawBytes] = [diskBytes(path), entries * ENTRY_BYTES]
      const disk = { rawGB: rawBytes / 1e9, diskGB: bytes / 1e9, diskRatio: bytes / (rawBytes * pids.length) }
      const row = { millions: entries / 1e6, ...loading, ...serving, ...disk }
      console.log(formatRows([row], COLUMNS).split('\n')[1])
    }
    await client.do({ kind: 'close' })
    client.stop()
    await Promise.all(cluster?.nodes.map((node) => node.stop()) ?? [])
    client = await startClient()
    console.log(`\n${formatRows([await measureRestart(cluster, client, place)], RESTART_COLUMNS)}`)
  } finally {
    client.stop()
    await cluster?.close()
    rmSync(path, { recursive: true, force: true, maxRetries: 5 })
  }
}

async function startClient() {
  const client = JobProcess.fork(compiled('bench/grow/client.ts'))
  await client.do({ kind: 'prepare', order, values })
  return client
}

/** Each of these processes holds one copy of the data. */
function holdersOf(cluster, client) {
  return cluster?.nodes.map((node) => node.pid) ?? [client.pid]
}

/** The nodes are stopped, and the client is a new process. */
async function measureRestart(cluster, client, place) {
  const readBefore = cluster === undefined ? requestedBytes(client.pid) : 0
  const startedAt = performance.now()
  for (const node of cluster?.nodes ?? []) node.start()
  await cluster?.waitUntilReady(RESTART_MS_MAX)
  await client.do({ kind: 'open', entries: sizes.at(-1), ...place })
  const startSec = (performance.now() - startedAt) / 1_000
  const pids = holdersOf(cluster, client)
  const readMB = (Math.max(...pids.map(requestedBytes)) - readBefore) / 1e6
  const gets = await withPeakMemory(pids, client.do({ kind: 'get', seconds }))
  return { name: 'restart', startSec, readMB, ...gets }
}

/** Adds `memoryMiB` to the figures that `job` resolves to. */
async function withPeakMemory(pids, job) {
  let memoryMiB = 0
  const sample = () => {
    memoryMiB = Math.max(memoryMiB, ...pids.map(anonymousMiB))
  }
  const timer = setInterval(sample, SAMPLE_MS)
  const figures = await job.finally(() => clearInterval(timer))
  sample()
  return { ...figures, memoryMiB }
}

async function stopPlacement(node) {
  const headers = { 'content-type': 'application/json' }
  const response = await node.fetch('/v1/admin/settings', {
    method: 'PUT',
    headers,
    body: '{"placementEnabled":false}',
  })
  if (!response.ok) throw new Error(`placement is still on: ${await response.text()}`)
}

async function measureLoad(client, pids, from, entries) {
  const total = (read) => pids.reduce((sum, pid) => sum + read(pid), 0)
  const [cpuBefore, writtenBefore] = [total(cpuSecondsOf), total(writtenBytes)]
  const figures = await withPeakMemory(pids, client.do({ kind: 'load', entries, rate }))
  const copies = (entries - from) * pids.length
  const cpuMicros = ((total(cpuSecondsOf) - cpuBefore) * 1e6) / copies
  const writtenRatio = (total(writtenBytes) - writtenBefore) / (copies * ENTRY_BYTES)
  return { ...figures, cpuMicros, writtenRatio }
}

function steadyRate(client, kind) {
  return steadyMedians(() => client.do({ kind, seconds: flags.round }), flags)
}

/** Starts right after the load, so the compactions that it has left over slow the first gets. */
async function measureOperations(client, pids, warmUp) {
  const gets = await client.do({ kind: 'get', seconds })
  const puts = await steadyRate(client, 'put')
  const scans = await steadyRate(client, 'scan')
  const settleSec = await settle(client, pids)
  const rested = await steadyRate(client, 'get')
  const repeated = { 'warm-up': warmUp, 'puts/s': puts, 'scan/s': scans, 'gets rest': rested }
  const marked = Object.keys(repeated).filter((name) => repeated[name].note !== undefined)
  return {
    getsPerSec: gets.perSec,
    settleSec,
    restGetsPerSec: rested.perSec,
    getP99Ms: gets.p99Ms,
    putsPerSec: puts.perSec,
    putP99Ms: puts.p99Ms,
    scanPerSec: scans.perSec,
    restP99Ms: await client.do({ kind: 'rest', seconds }),
    note: marked.length > 0 ? `${NOT_STEADY}: ${marked.join(', ')}` : undefined,
  }
}

/**
 * Waits until the disk is at rest, and returns the seconds that this took. It keeps reading,
 * because reads trigger compactions of their own, which an idle wait would only put off.
 */
async function settle(client, pids) {
  const traffic = () => pids.reduce((sum, pid) => sum + readBytes(pid) + writtenBytes(pid), 0)
  let seconds = 0
  for (; seconds < rest; seconds += REST_SECONDS) {
    const before = traffic()
    await client.do({ kind: 'get', seconds: REST_SECONDS })
    if (traffic() - before < REST_BYTES_MAX) break
  }
  return seconds
}

await main()
