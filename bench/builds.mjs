import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { bin, LocalCluster } from '../tools/local-cluster.mjs'
import { NativeClient } from './native/native-client.mjs'
import { readFlags } from './support/flags.mjs'
import { fill, measure } from './support/measure.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'
import { formatRows, median, reportErrors, rounded, summariseRatios } from './support/summary.mjs'

/**
 * Compares this build with other checkouts, using one cluster per build. Ratios are relative to
 * the first checkout. Exits with 1 if a request fails.
 */
const flags = readFlags('builds BUILT_CHECKOUT…', {
  rounds: { help: 'number of rounds', default: 7, quick: 1 },
  seconds: { help: 'length of each measurement', default: 3, quick: 1 },
  connections: { help: 'list of connection counts', default: '1,64,256' },
  targets: { help: 'send to one node, all nodes, or both', default: 'one,all' },
  methods: { help: 'PUT, GET or PUT,GET', default: 'PUT' },
  connect: { help: 'also through connect(): put,get,batch,scan', default: '' },
  nodes: { help: 'nodes per cluster', default: 3 },
  ranges: { help: 'number of initial ranges', default: 1 },
  keys: { help: 'number of keys', default: 20_000, quick: 1_000 },
})

const options = {
  rounds: flags.rounds,
  seconds: flags.seconds,
  warmupSeconds: flags.quick ? 0.5 : 1,
  keys: flags.keys,
  nodes: flags.nodes,
  ranges: flags.ranges,
  kind: 'even',
}
/** Gives V8 time to optimize the hot paths. */
const FIRST_WARMUP_SECONDS = flags.quick ? 0.5 : 15
const COLUMNS = [
  ['', 'name'],
  ['req/s', 'requestsPerSec', 0],
  ['p50 ms', 'p50Ms', 2],
  ['p99 ms', 'p99Ms', 2],
  ['CPU µs/req', 'cpuMicrosPerRequest', 0],
  ['idle', 'idleShare', 2],
  ['frames/req', 'framesPerRequest', 2],
  ['rate', 'ratio', 2],
  ['min', 'ratioMin', 2],
  ['max', 'ratioMax', 2],
  ['p50', 'p50Ratio', 2],
  ['CPU', 'cpuRatio', 2],
]
const FIGURES = ['requestsPerSec', 'p50Ms', 'p99Ms', 'cpuMicrosPerRequest', 'idleShare', 'framesPerRequest']

process.exitCode = await main()

async function main() {
  const builds = [...flags.positionals.map(otherBuild), { name: 'this', bin }]
  const missing = builds.find((build) => !existsSync(build.bin))
  if (missing !== undefined) {
    console.error(`${missing.bin} does not exist. Run "npm run build" in that checkout.`)
    return 1
  }
  const directory = makeRunDirectory(flags.data)
  const clusters = []
  try {
    for (const { name, bin, runtimeFlags } of builds) {
      const cluster = await LocalCluster.create({
        directory: join(directory, name),
        nodes: options.nodes,
        initialRanges: options.ranges,
        bin,
        runtimeFlags,
      })
      const { nodes } = cluster
      const client = flags.connect === '' ? undefined : new NativeClient()
      clusters.push({ name, cluster, nodes, client })
      await cluster.start()
      console.log(`Warming up: ${name}`)
      const job = { ...options, method: 'PUT', urls: nodes.map(({ url }) => url), connections: 64 }
      await fill(job)
      await measure({ ...job, warmupSeconds: 0, seconds: FIRST_WARMUP_SECONDS }, [])
      const library = new URL('index.js', pathToFileURL(bin)).href
      await client?.do({ kind: 'open', library, addresses: nodes.map((node) => node.peerAddress), count: options.keys })
    }
    const loads = [...httpLoads(), ...connectLoads()]
    const rounds = []
    for (let round = 0; round < options.rounds; round++) rounds.push(await measureAll(loads, clusters, round))
    return report(loads, clusters, rounds)
  } finally {
    for (const { client } of clusters) client?.stop()
    await Promise.all(clusters.map(({ cluster }) => cluster.close()))
  }
}

function otherBuild(words, index) {
  const [checkout, ...runtimeFlags] = words.split(' ')
  return { name: `${index + 1}`, bin: join(resolve(checkout), 'packages/cordillera/dist/bin.js'), runtimeFlags }
}

function httpLoads() {
  return listOf(flags.methods).flatMap((method) =>
    flags.connections.split(',').flatMap((connections) =>
      flags.targets.split(',').map((target) => {
        const name = `${method.toLowerCase()}-${connections}-${target}`
        const run = ({ nodes }) => {
          const urls = (target === 'one' ? nodes.slice(0, 1) : nodes).map(({ url }) => url)
          return measure({ ...options, method, connections: Number(connections), urls }, nodes)
        }
        return { name, run }
      }),
    ),
  )
}

function connectLoads() {
  const { seconds, warmupSeconds } = options
  return listOf(flags.connect).map((operation) => ({
    name: `connect-${operation}`,
    async run({ client, nodes }) {
      const chains = operation === 'put' || operation === 'get' ? 256 : 16
      const { perSecond, cpuMicros, p50Ms, p99Ms } = await client.measure(
        { operation, chains, seconds, warmupSeconds },
        nodes,
      )
      return { requestsPerSec: perSecond, cpuMicrosPerRequest: cpuMicros, p50Ms, p99Ms, errors: {} }
    },
  }))
}

function listOf(flag) {
  return flag === '' ? [] : flag.split(',')
}

/** Runs each load on all builds back to back, and reverses their order every round. */
async function measureAll(loads, clusters, round) {
  const figures = new Map()
  const reordered = round % 2 === 0 ? clusters : [...clusters].reverse()
  for (const { name, run } of loads) {
    for (const build of reordered) figures.set(`${name} ${build.name}`, await run(build))
    const rates = clusters.map((build) => figures.get(`${name} ${build.name}`).requestsPerSec.toFixed(0).padStart(7))
    console.log(`round ${round + 1}  ${name.padEnd(12)} ${rates.join('')} req/s`)
  }
  return figures
}

function report(loads, clusters, rounds) {
  const rows = loads.flatMap((load) => clusters.map((build) => rowOf(`${load.name} ${build.name}`, load, rounds)))
  const run = { ...describeRun(), benchmark: 'builds', others: flags.positionals.length, ...options, rows }
  console.log(`\nMedians of ${options.rounds} rounds of ${options.seconds} s; ratios to ${flags.positionals[0]}\n`)
  console.log(formatRows(rows, COLUMNS))
  if (!flags.quick) recordRun(run)
  return reportErrors(rows)
}

function rowOf(name, load, rounds) {
  const row = { name }
  for (const figure of FIGURES.filter((one) => one in rounds[0].get(name)))
    row[figure] = rounded(median(rounds.map((round) => round.get(name)[figure])))
  const ratios = (figure) => rounds.map((round) => round.get(name)[figure] / round.get(`${load.name} 1`)[figure])
  const rates = ratios('requestsPerSec')
  Object.assign(row, summariseRatios(rates))
  row.p50Ratio = rounded(median(ratios('p50Ms')))
  row.cpuRatio = rounded(median(ratios('cpuMicrosPerRequest')))
  const errors = rounds.map((round) => round.get(name).errors).filter((one) => Object.keys(one).length > 0)
  if (errors.length > 0) row.errors = errors
  return row
}
