import { setTimeout as pause } from 'node:timers/promises'
import { parseMetrics } from '../tools/local-cluster.mjs'
import { CpuGroups } from './scale/cpu-groups.mjs'
import { GrowingCluster } from './scale/growing-cluster.mjs'
import { readFlags } from './support/flags.mjs'
import { JobProcess } from './support/job-process.mjs'
import { makeRunDirectory } from './support/run-directory.mjs'
import { formatRows } from './support/summary.mjs'

/**
 * Measures how throughput grows with machines. Each node gets a fraction of a core, so that nine of
 * them fit on one host. For each workload, a new cluster with default settings grows through the
 * sizes under load. The requests in flight are the same at every size, because larger batches would
 * look like scaling.
 *
 * The gains mean little: under such quotas, even independent clusters do not scale. Use
 * `--endpoints` to measure real machines. Exits with 1, and without a table, if a request fails.
 */
const flags = readFlags('scale', {
  sizes: { help: 'numbers of nodes', default: '3,6,9', quick: '3,4' },
  workloads: {
    help: 'read is 95 % gets',
    listOf: ['put', 'read', 'transaction'],
    default: 'put,read,transaction',
    quick: 'put',
  },
  via: { help: 'how to send', listOf: ['connect', 'http'], default: 'connect,http' },
  cores: { help: 'cores per node', default: 0.15, quick: 0.3 },
  'in-flight': { help: 'calls in flight; a quarter as many transactions', default: 1_200, quick: 200 },
  connections: { help: 'HTTP connections', default: 1_200, quick: 24 },
  keys: { help: 'number of keys', default: 50_000, quick: 2_000 },
  warm: { help: 'seconds of warm-up without limits', default: 20, quick: 1 },
  'head-start': { help: 'CPU seconds that a joining node may use without limits', default: 10, quick: 2 },
  calm: { help: 'seconds without an operator that count as settled', default: 20, quick: 2 },
  seconds: { help: 'length of each measurement', default: 30, quick: 2 },
  layout: { help: 'place ranges by hand: 123/123/231 is the system range and two more, leaders first' },
  endpoints: { help: 'load a running cluster instead: its HTTP URLs' },
})

const SETTLE_SECONDS_MAX = 180
/** Long enough to span a flush or a full garbage collection on a throttled node. */
const SAMPLE_SECONDS = flags.quick ? 1 : 5
/** With large batches, the code that runs once per batch would take minutes to become hot. */
const WARM_UP_IN_FLIGHT = 36
const COLUMNS = [
  ['', 'name'],
  ['ops/s', 'perSec', 0],
  ['gain', 'gain', 2],
  ['p99 ms', 'p99Ms', 0],
  ['CPU µs/op', 'cpuMicros', 0],
  ['client cores', 'clientCores', 2],
  ['ranges', 'ranges', 0],
  ['settled s', 'settledSec', 0],
  ['lowest', 'lowest', 2],
  ['moves', 'moves', 0],
  ['% of each quota', 'utilizations'],
]

const { workloads, via: transports } = flags
const layout = flags.layout?.split('/').map((set) => [...set].map(Number))
const sizes = layout === undefined ? flags.sizes.split(',').map(Number) : [Math.max(...layout.flat())]
if (!sizes.every((size, i) => Number.isInteger(size) && size > (sizes[i - 1] ?? 0))) {
  throw new Error('--sizes must be rising numbers, and --layout must be digits and slashes')
}
if (layout !== undefined && flags.endpoints !== undefined) throw new Error('--layout cannot be used with --endpoints')

const client = JobProcess.fork(new URL('scale/client.mjs', import.meta.url))
const groups = new CpuGroups()
const rows = []

try {
  if (flags.endpoints !== undefined) await loadEndpoints(flags.endpoints.split(','))
  else await loadLocalNodes()
} finally {
  client.stop()
}
const failed = rows.filter(({ errors }) => errors !== undefined)
for (const { name, errors } of failed) console.log(`FAILED  ${name}: ${JSON.stringify(errors)}`)
if (failed.length > 0) process.exitCode = 1
else console.log(`\n${formatRows(rows, COLUMNS)}`)

async function loadLocalNodes() {
  groups.limit(client.pid, Number.POSITIVE_INFINITY)
  for (const workload of workloads) await grow(workload)
}

async function grow(workload) {
  const cluster = new GrowingCluster(makeRunDirectory(flags.data))
  const target = { nodes: cluster.nodes, cores: flags.cores }
  try {
    await cluster.growTo(sizes[0])
    if (layout !== undefined) await cluster.arrange(layout)
    await open([cluster.nodes[0].peerAddress])
    await warmUp(target, workload, transports[0])
    let former
    for (const size of sizes) {
      const { lowestPerSec, settledSec, errors } = await growAndSettle(cluster, size)
      for (const via of transports) {
        if (former !== undefined || via !== transports[0]) await warmUp(target, workload, via)
        const { ids } = await cluster.operators()
        const row = await measure(target, workload, via)
        row.moves = (await cluster.operators()).ids.filter((id) => !ids.includes(id)).length
        row.layout = await cluster.layout()
        row.ranges = row.layout.length - 1
        if (via !== transports[0]) continue
        const lowest = former && lowestPerSec / former.perSec
        Object.assign(row, { settledSec, lowest, errors: sumErrors([row.errors, errors]) })
      }
      former = rows.at(-transports.length)
      if (transports.length > 1) await startLoad(target, workload, transports[0])
    }
    await client.do({ kind: 'close' })
  } finally {
    await cluster.close()
  }
}

/**
 * Adds nodes under load, and waits until placement is calm. Only real work warms a node up, so a
 * new one is throttled once it has used its head start, or when placement pauses.
 */
async function growAndSettle(cluster, size) {
  await client.do({ kind: 'sample' })
  const cold = new Set(await cluster.growTo(size))
  const throttle = (isDue) => {
    for (const node of [...cold].filter(isDue)) {
      groups.limit(node.pid, flags.cores)
      cold.delete(node)
    }
  }
  const checks = setInterval(() => throttle((node) => node.cpuSeconds() >= flags['head-start']), 200).unref()
  const joinedAt = performance.now()
  const samples = []
  let { ids: known } = await cluster.operators()
  let settledSec = 0
  for (let seconds = 0; seconds < Math.min(SETTLE_SECONDS_MAX, settledSec + flags.calm); ) {
    await pause(SAMPLE_SECONDS * 1_000)
    const sample = await client.do({ kind: 'sample' })
    samples.push({ perSec: sample.operations / sample.seconds, errors: sample.errors })
    seconds = (performance.now() - joinedAt) / 1_000
    const { ids, isRunning } = await cluster.operators()
    if (isRunning || ids.some((id) => !known.includes(id))) settledSec = seconds
    known = ids
    if (seconds - settledSec >= flags.calm / 2) throttle(() => true)
    const where = (await cluster.layout()).map((set) => set.join('')).join('/')
    console.log(`${size} nodes, ${seconds.toFixed(0)} s: ${samples.at(-1).perSec.toFixed(0)} ops/s, ${where}`)
  }
  clearInterval(checks)
  const lowestPerSec = Math.min(...samples.map(({ perSec }) => perSec))
  return { lowestPerSec, settledSec, errors: sumErrors(samples.map(({ errors }) => errors)) }
}

/** Writes `--keys` keys that start with `bench/`, and leaves them behind. */
async function loadEndpoints(urls) {
  const cpuSecondsAt = async (url) => {
    const metrics = parseMetrics(await (await fetch(`${url}/metrics`)).text())
    return metrics.get('process_cpu_seconds_total')
  }
  const target = { nodes: urls.map((url) => ({ url, cpuSeconds: () => cpuSecondsAt(url) })) }
  const { nodes } = JSON.parse(await (await fetch(`${urls[0]}/v1/admin/nodes`)).text())
  const addresses = nodes.map(({ peerAddress }) => peerAddress)
  await open(addresses, 'bench/')
  for (const workload of workloads) {
    for (const via of transports) {
      await startLoad(target, workload, via)
      await pause(flags.calm * 1_000)
      await measure(target, workload, via)
    }
  }
  await client.do({ kind: 'close' })
}

async function open(addresses, prefix = '') {
  await client.do({ kind: 'open', addresses })
  await client.do({ kind: 'fill', prefix, count: flags.keys })
}

function startLoad({ nodes }, workload, via, inFlight = inFlightOf(workload, via)) {
  return client.do({ kind: 'start', urls: nodes.map(({ url }) => url), workload, via, inFlight })
}

function inFlightOf(workload, via) {
  if (via === 'http') return flags.connections
  // More transactions would mostly measure their conflicts.
  return workload === 'transaction' ? Math.ceil(flags['in-flight'] / 4) : flags['in-flight']
}

/** Lifts the limits until V8 has compiled the hot paths, and leaves the full load running. */
async function warmUp(target, workload, via) {
  for (const { pid } of target.nodes) groups.limit(pid, Number.POSITIVE_INFINITY)
  await startLoad(target, workload, via, WARM_UP_IN_FLIGHT)
  await pause(flags.warm * 1_000)
  for (const { pid } of target.nodes) groups.limit(pid, flags.cores)
  await startLoad(target, workload, via)
  await pause(SAMPLE_SECONDS * 1_000)
}

/** Adds a row for the running load. Without a limit, utilizations are shares of one core. */
async function measure({ nodes, cores = 1 }, workload, via) {
  const readCpu = () => Promise.all(nodes.map((node) => node.cpuSeconds()))
  const [before] = await Promise.all([readCpu(), client.do({ kind: 'sample' })])
  await pause(flags.seconds * 1_000)
  const [after, sample] = await Promise.all([readCpu(), client.do({ kind: 'sample' })])
  const { operations, seconds, p99Ms, clientCores, errors } = sample
  const used = after.map((total, i) => total - before[i])
  const perSec = operations / seconds
  const smallest = rows.find((row) => row.workload === workload && row.via === via)
  const row = {
    name: `${workload} ${via} ${nodes.length}`,
    workload,
    via,
    nodes: nodes.length,
    perSec,
    gain: perSec / (smallest?.perSec ?? perSec),
    p99Ms,
    cpuMicros: (used.reduce((a, b) => a + b) / operations) * 1e6,
    clientCores,
    utilizations: used.map((cpu) => Math.round((100 * cpu) / seconds / cores)).join(' '),
    errors: sumErrors([errors]),
  }
  rows.push(row)
  console.log(`measured ${row.name}`)
  return row
}

/** Adds up counts by error code. Returns undefined if nothing failed. */
function sumErrors(all) {
  const sum = {}
  for (const [code, count] of all.flatMap((errors) => Object.entries(errors ?? {})))
    sum[code] = (sum[code] ?? 0) + count
  return Object.keys(sum).length === 0 ? undefined : sum
}
