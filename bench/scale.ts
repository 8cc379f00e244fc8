import autocannon from 'autocannon'
import { parseMetrics } from '../tools/local-cluster.js'
import { concurrencyOf, fill, HTTP_REQUESTS, openStore, WORKLOADS } from './scale/workloads.js'
import { readFlags } from './support/flags.js'
import { Latencies } from './support/latencies.js'
import { ROUND_OPTIONS, steadyMedians } from './support/rounds.js'
import { formatRows } from './support/summary.js'

/**
 * Loads a running cluster, so that real machines can show what more nodes gain. Its keys start with
 * `bench/`, and stay behind. A failed request ends the run.
 */
const OPTIONS = {
  endpoints: { help: 'the HTTP URLs of the nodes, separated by commas' },
  workloads: { help: 'read is 95 % gets', listOf: ['read', 'put', 'transaction'], default: 'read,put' },
  via: { help: 'how to send', listOf: ['connect', 'http'], default: 'connect,http' },
  calls: { help: 'calls in flight; a quarter as many transactions', default: 1_200, quick: 24 },
  keys: { help: 'number of keys', default: 50_000, quick: 500 },
  ...ROUND_OPTIONS,
  seconds: { help: 'length of each round', default: 10, quick: 1 },
}
/** Autocannon builds its requests ahead of time, and each connection cycles through its own. */
const REQUESTS_PER_CONNECTION = 200
const COLUMNS = [
  ['', 'name'],
  ['ops/s', 'perSec', 0],
  ['p99 ms', 'p99Ms', 0],
  ['CPU µs/op', 'cpuMicros', 0],
  ['% of a core: client', 'client', 0],
  ['each node', 'nodes'],
  ['', 'note'],
]

await loadEndpoints(readFlags('scale', OPTIONS))

async function loadEndpoints(flags) {
  if (flags.endpoints === undefined) throw new Error('Name the nodes with --endpoints, or run scale-out instead.')
  const urls = flags.endpoints.split(',')
  const { nodes } = JSON.parse(await textAt(`${urls[0]}/v1/admin/nodes`))
  const store = openStore(nodes.map(({ peerAddress }) => peerAddress))
  const keys = await fill(store, 'bench/', flags.keys)
  const rows = []
  for (const workload of flags.workloads) {
    for (const via of flags.via) {
      const load = { urls, store, keys, call: WORKLOADS[workload], inFlight: concurrencyOf(workload, flags.calls) }
      const send = via === 'http' ? sendRequests : sendCalls
      const medians = await steadyMedians(() => measure(urls, () => send(load, flags.seconds)), flags)
      rows.push({
        name: `${workload} ${via}`,
        ...medians,
        nodes: urls.map((url) => Math.round(medians[url])).join(' '),
      })
      console.log(`measured ${workload} ${via}`)
    }
  }
  await store.close()
  console.log(`\n${formatRows(rows, COLUMNS)}`)
}

/** Besides its figures, returns the percent of a core that each node used, under the node's URL. */
async function measure(urls, send) {
  const cpuSecondsAt = async (url) => parseMetrics(await textAt(`${url}/metrics`)).get('process_cpu_seconds_total')
  const before = await Promise.all(urls.map(cpuSecondsAt))
  const { latencies, startedAt, cpu } = await send()
  const seconds = (performance.now() - startedAt) / 1_000
  const { user, system } = process.cpuUsage(cpu)
  const used = (await Promise.all(urls.map(cpuSecondsAt))).map((total, i) => total - before[i])
  return {
    perSec: latencies.count / seconds,
    p99Ms: latencies.percentile(99),
    cpuMicros: (used.reduce((a, b) => a + b) / latencies.count) * 1e6,
    client: (user + system) / 1e4 / seconds,
    ...Object.fromEntries(urls.map((url, i) => [url, (100 * used[i]) / seconds])),
  }
}

async function sendCalls({ store, keys, call, inFlight }, seconds) {
  const window = openWindow()
  let calls = 0
  const chain = async () => {
    for (let at = performance.now(); at < window.startedAt + seconds * 1_000; at = performance.now()) {
      await call(store, keys, calls++)
      window.latencies.record(performance.now() - at)
    }
  }
  await Promise.all(Array.from({ length: inFlight }, chain))
  return window
}

async function sendRequests({ urls, keys, call, inFlight }, seconds) {
  let connections = 0
  const setupClient = (client) => {
    const first = connections++
    client.setRequests(Array.from({ length: REQUESTS_PER_CONNECTION }, (_, n) => call(HTTP_REQUESTS, keys, first + n)))
  }
  const load = autocannon({ url: urls, connections: inFlight, duration: seconds, timeout: 30, setupClient })
  let window = openWindow()
  // Building the requests takes a while, and must not count.
  load.on('start', () => (window = openWindow()))
  load.on('response', (_client, _status, _bytes, ms) => window.latencies.record(ms))
  const { errors, non2xx } = await load
  if (errors + non2xx > 0) throw new Error(`${errors} requests failed, and ${non2xx} were refused. Use fewer --calls.`)
  return window
}

function openWindow() {
  return { latencies: new Latencies(), startedAt: performance.now(), cpu: process.cpuUsage() }
}

async function textAt(url) {
  const answer = await fetch(url)
  if (!answer.ok) throw new Error(`${url} answered ${answer.status}`)
  return answer.text()
}
