import { besideEtcd } from './etcd/etcd-cluster.mjs'
import { NativeClient } from './native/native-client.mjs'
import { readFlags } from './support/flags.mjs'
import { VALUE_BYTES } from './support/keys.mjs'
import { fill, measure } from './support/measure.mjs'
import { describeRun, recordRun } from './support/run-record.mjs'
import { formatRows, median, reportErrors, rounded, summariseRatios } from './support/summary.mjs'

/**
 * Compares three Cordillera nodes with three etcd nodes on the same disk: HTTP with etcd's JSON
 * gateway, and `connect()` with gRPC from Node.js. Both sync writes on a majority and serve
 * linearizable reads. Exits with 1 if a request fails.
 */
const flags = readFlags('etcd', {
  rounds: { help: 'number of rounds', default: 5, quick: 1 },
  seconds: { help: 'length of each measurement', default: 8, quick: 1 },
  connections: { help: 'connections, or calls in flight', default: 64 },
  only: { help: 'compare only json or only grpc' },
  keys: { help: 'number of keys', default: 20_000, quick: 1_000 },
})
if (![undefined, 'json', 'grpc'].includes(flags.only)) throw new Error('--only must be json or grpc')

const options = {
  rounds: flags.rounds,
  seconds: flags.seconds,
  warmupSeconds: flags.quick ? 0.5 : 2,
  keys: flags.keys,
  connections: flags.connections,
  kind: 'hex',
}
/** Gives V8 time to optimize the hot paths. */
const FIRST_WARMUP_SECONDS = flags.quick ? 0.5 : 20
const COLUMNS = [
  ['', 'name'],
  ['req/s', 'requestsPerSec', 0],
  ['p50 ms', 'p50Ms', 2],
  ['p99 ms', 'p99Ms', 2],
  ['CPU µs/req', 'cpuMicrosPerRequest', 0],
  ['client µs', 'clientCpuMicrosPerRequest', 0],
  ['of etcd', 'ratio', 2],
  ['min', 'ratioMin', 2],
  ['max', 'ratioMax', 2],
]
const FIGURES = ['requestsPerSec', 'p50Ms', 'p99Ms', 'cpuMicrosPerRequest', 'clientCpuMicrosPerRequest']

process.exitCode = await besideEtcd({ data: flags.data }, compare)

async function compare({ cluster, etcd, version }) {
  const clients = { etcd: new NativeClient(), cluster: new NativeClient() }
  try {
    const scenarios = []
    if (flags.only !== 'grpc') scenarios.push(...(await prepareHttp(cluster, etcd)))
    if (flags.only !== 'json') scenarios.push(...(await prepareClients(cluster, etcd, clients)))
    const rounds = []
    for (let round = 0; round < options.rounds; round++) rounds.push(await measureAll(reordered(scenarios, round)))
    return report(version, scenarios, rounds)
  } finally {
    for (const client of Object.values(clients)) client.stop()
  }
}

/** For etcd, the target `one` is its leader. */
function httpScenarios(cluster, etcd) {
  const urls = (nodes, target) => (target === 'one' ? nodes.slice(0, 1) : nodes).map(({ url }) => url)
  return ['PUT', 'GET'].flatMap((method) =>
    ['one', 'all'].flatMap((target) => {
      const name = `${method.toLowerCase()}-${options.connections}-${target}`
      const job = { ...options, method }
      return [
        { name: `${name}-etcd`, job: { ...job, api: 'etcd', urls: urls(etcd.nodes, target) }, nodes: etcd.nodes },
        { name, job: { ...job, api: 'kv', urls: urls(cluster.nodes, target) }, nodes: cluster.nodes },
      ]
    }),
  )
}

async function prepareHttp(cluster, etcd) {
  const scenarios = httpScenarios(cluster, etcd)
  for (const { job, name } of scenarios.filter(({ name }) => name.startsWith('put') && name.includes('all'))) {
    console.log(`Writing ${job.keys} keys, then warming up: ${name}`)
    await fill(job)
    await measure({ ...job, warmupSeconds: 0, seconds: FIRST_WARMUP_SECONDS }, [])
  }
  return scenarios
}

/** Both clients talk straight to the leader. */
async function prepareClients(cluster, etcd, clients) {
  const library = new URL('etcd/grpc-store.mjs', import.meta.url).href
  const open = { kind: 'open', count: options.keys }
  const job = { ...options, kind: 'measure', chains: options.connections }
  console.log(`Writing ${options.keys} keys, then warming up: gRPC and connect()`)
  await clients.etcd.do({ ...open, library, addresses: [etcd.nodes[0].url] })
  await clients.cluster.do({ ...open, addresses: cluster.nodes.map((node) => node.peerAddress) })
  for (const client of Object.values(clients))
    await client.do({ ...job, operation: 'put', seconds: FIRST_WARMUP_SECONDS / 2 })
  return ['put', 'get'].flatMap((operation) => {
    const name = `${operation}-${options.connections}-client`
    return [
      { name: `${name}-etcd`, job: { ...job, operation }, nodes: etcd.nodes, client: clients.etcd },
      { name, job: { ...job, operation }, nodes: cluster.nodes, client: clients.cluster },
    ]
  })
}

/** A failed call rejects, so there are no errors to count. */
async function measureClient(client, job, servers) {
  const { perSecond, cpuMicros, clientCpuMicros, ...latencies } = await client.measure(job, servers)
  const cpu = { cpuMicrosPerRequest: cpuMicros, clientCpuMicrosPerRequest: clientCpuMicros }
  return { requestsPerSec: perSecond, errors: {}, ...cpu, ...latencies }
}

function reordered(scenarios, round) {
  return round % 2 === 0 ? scenarios : [...scenarios].reverse()
}

async function measureAll(scenarios) {
  const figures = new Map()
  for (const { name, job, nodes, client } of scenarios) {
    // Leave out `metrics()`, because etcd's counters are not comparable.
    const servers = nodes.map((node) => ({ cpuSeconds: () => node.cpuSeconds() }))
    const one = await (client === undefined ? measure(job, servers) : measureClient(client, job, servers))
    figures.set(name, one)
    console.log(`${name.padEnd(20)} ${one.requestsPerSec.toFixed(0).padStart(6)} req/s`)
  }
  return figures
}

function report(version, scenarios, rounds) {
  const rows = scenarios.map(({ name }) => rowOf(name, rounds))
  const run = { ...describeRun(), benchmark: 'etcd', etcd: version, ...options, valueBytes: VALUE_BYTES, rows }
  console.log(`\nMedians of ${options.rounds} rounds of ${options.seconds} s against etcd ${version}, ${run.commit}\n`)
  console.log(formatRows(rows, COLUMNS))
  if (!flags.quick) recordRun(run)
  return reportErrors(rows)
}

function rowOf(name, rounds) {
  const row = { name }
  for (const figure of FIGURES) row[figure] = rounded(median(rounds.map((round) => round.get(name)[figure])))
  if (!name.endsWith('-etcd')) {
    const ratios = rounds.map((round) => round.get(name).requestsPerSec / round.get(`${name}-etcd`).requestsPerSec)
    Object.assign(row, summariseRatios(ratios))
  }
  const errors = rounds.map((round) => round.get(name).errors).filter((one) => Object.keys(one).length > 0)
  if (errors.length > 0) row.errors = errors
  return row
}
