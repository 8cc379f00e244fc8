import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { cpuSecondsOf, LocalCluster } from '../tools/local-cluster.mjs'
import { KEY_BYTES, KEY_ORDERS } from './grow/keys.mjs'
import { readFlags } from './support/flags.mjs'
import { JobProcess } from './support/job-process.mjs'
import { VALUE_BYTES } from './support/keys.mjs'
import { makeRunDirectory } from './support/run-directory.mjs'
import { formatRows } from './support/summary.mjs'
import { anonymousMiB, diskBytes, readBytes, writtenBytes } from './support/usage.mjs'

/**
 * Fills one store after the other, and measures it at each size. It needs about 25 GB of disk.
 * - `CPU µs` and `written` are per entry and copy. `written` is a multiple of the entry's size.
 * - `gets rest` are gets per second after the disk has come to rest, which took `settle s`.
 * - `p99 load` and `p99 rest` are milliseconds, for 100 gets a second during and after the load.
 * - `anon MiB` is the peak anonymous memory of the largest process.
 */
const flags = readFlags('grow', {
  millions: { help: 'sizes, in millions of entries', default: '1,3,6,10,20', quick: '0.01,0.02' },
  order: { help: 'order of the keys', oneOf: Object.keys(KEY_ORDERS), default: 'ascending' },
  stores: { help: 'what to fill', listOf: ['cluster', 'open', 'classic-level'], default: 'cluster,classic-level' },
  ranges: { help: 'spread random keys over this many ranges, without placement', default: 0 },
  seconds: { help: 'length of each measurement', default: 5, quick: 0.2 },
  rate: { help: 'limit the load to this many entries a second', default: 0 },
  rest: { help: 'most seconds to wait for the disk to come to rest', default: 240, quick: 0 },
})

const ENTRY_BYTES = KEY_BYTES + VALUE_BYTES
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
  ['disk GB', 'diskGB', 2],
  ['of raw', 'diskRatio', 2],
]

const { order, stores, ranges, seconds, rate, rest } = flags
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
  const cluster = store === 'cluster' ? await LocalCluster.create({ directory: path, initialRanges }) : undefined
  const client = JobProcess.fork(new URL('grow/client.mjs', import.meta.url))
  try {
    await cluster?.start()
    if (cluster !== undefined && ranges > 0) await stopPlacement(cluster.nodes[0])
    const addresses = cluster?.nodes.map((node) => node.peerAddress)
    await client.do({ kind: 'open', store, order, addresses, path })
    // Each of these processes holds one copy of the data.
    const pids = cluster?.nodes.map((node) => node.pid) ?? [client.pid]
    console.log(`\n${store}, ${order} keys\n${formatRows([], COLUMNS)}`)
    for (const [i, entries] of sizes.entries()) {
      const loading = await measureLoad(client, pids, sizes[i - 1] ?? 0, entries)
      const serving = await measureOperations(client, pids)
      const bytes = diskBytes(path)
      const disk = { diskGB: bytes / 1e9, diskRatio: bytes / (entries * ENTRY_BYTES * pids.length) }
      const row = { millions: entries / 1e6, ...loading, ...serving, ...disk }
      console.log(formatRows([row], COLUMNS).split('\n')[1])
    }
  } finally {
    client.stop()
    await cluster?.close()
    rmSync(path, { recursive: true, force: true, maxRetries: 5 })
  }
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
  let memoryMiB = 0
  const sample = () => {
    memoryMiB = Math.max(memoryMiB, ...pids.map(anonymousMiB))
  }
  const timer = setInterval(sample, SAMPLE_MS)
  const figures = await client.do({ kind: 'load', entries, rate }).finally(() => clearInterval(timer))
  sample()
  const copies = (entries - from) * pids.length
  const cpuMicros = ((total(cpuSecondsOf) - cpuBefore) * 1e6) / copies
  const writtenRatio = (total(writtenBytes) - writtenBefore) / (copies * ENTRY_BYTES)
  return { ...figures, cpuMicros, writtenRatio, memoryMiB }
}

/** Starts right after the load, so the compactions that it has left over count. */
async function measureOperations(client, pids) {
  const gets = await client.do({ kind: 'get', seconds })
  const puts = await client.do({ kind: 'put', seconds })
  const scans = await client.do({ kind: 'scan', seconds })
  const settleSec = await settle(client, pids)
  const rested = await client.do({ kind: 'get', seconds })
  return {
    getsPerSec: gets.perSec,
    settleSec,
    restGetsPerSec: rested.perSec,
    getP99Ms: gets.p99Ms,
    putsPerSec: puts.perSec,
    putP99Ms: puts.p99Ms,
    scanPerSec: scans.perSec,
    restP99Ms: await client.do({ kind: 'rest', seconds }),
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
