import { LocalCluster } from '../tools/local-cluster.mjs'
import { appendRate } from './native/append-only-file.mjs'
import { NativeClient } from './native/native-client.mjs'
import { startBare } from './support/bare.mjs'
import { readFlags } from './support/flags.mjs'
import { VALUE_BYTES } from './support/keys.mjs'
import { measure } from './support/measure.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'
import { formatRows, median, rounded, summariseRatios } from './support/summary.mjs'

/**
 * Measures a three-node cluster through `connect()`. Single operations are compared with a bare
 * HTTP server, and batches with appends to a file. Exits with 1 if a median ratio misses its goal.
 */
const flags = readFlags('native', {
  rounds: { help: 'number of rounds', default: 5, quick: 1 },
  seconds: { help: 'length of each measurement', default: 5, quick: 1 },
  keys: { help: 'number of keys', default: 100_000, quick: 2_000 },
  only: { help: 'filter scenarios by name, such as put,get' },
})

const options = {
  rounds: flags.rounds,
  seconds: flags.seconds,
  warmupSeconds: flags.quick ? 0.2 : 1,
  keys: flags.keys,
}
/** Gives V8 time to optimize the hot paths. */
const FIRST_WARMUP_SECONDS = flags.quick ? 0.2 : 10
const ECHO = { kind: 'hex', connections: 64, method: 'PUT' }
const SCENARIOS = [
  { name: 'put-256', operation: 'put', chains: 256, beside: 'echo', goal: 2.4 },
  { name: 'put-1000', operation: 'put', chains: 1_000, beside: 'echo', goal: 2.4 },
  { name: 'get-256', operation: 'get', chains: 256, beside: 'echo', goal: 3 },
  { name: 'get-1000', operation: 'get', chains: 1_000, beside: 'echo', goal: 3 },
  { name: 'batch-100', operation: 'batch', chains: 16, beside: 'file', goal: 0.4 },
  { name: 'spread-100', operation: 'spread', chains: 16, beside: 'file' },
]
const COLUMNS = [
  ['', 'name'],
  ['ops/s', 'perSecond', 0],
  ['p50 ms', 'p50Ms', 2],
  ['p99 ms', 'p99Ms', 2],
  ['nodes µs', 'cpuMicros', 1],
  ['client µs', 'clientCpuMicros', 1],
  ['baseline', 'beside'],
  ['ratio', 'ratio', 2],
  ['min', 'ratioMin', 2],
  ['max', 'ratioMax', 2],
  ['goal', 'goal', 1],
]
const FIGURES = ['perSecond', 'p50Ms', 'p99Ms', 'cpuMicros', 'clientCpuMicros']

async function main() {
  const scenarios = SCENARIOS.filter(({ name }) => flags.only?.split(',').some((part) => name.includes(part)) ?? true)
  const directory = makeRunDirectory(flags.data)
  const cluster = await LocalCluster.create({ directory, initialRanges: 16 })
  const bare = await startBare()
  const client = new NativeClient()
  try {
    await cluster.start()
    const references = {
      echo: () => measure({ ...options, ...ECHO, urls: [bare.url] }, []).then(({ requestsPerSec }) => requestsPerSec),
      file: () => appendRate(directory, options.seconds),
    }
    await client.do({ kind: 'open', addresses: cluster.nodes.map((node) => node.peerAddress), count: options.keys })
    for (const operation of new Set(scenarios.map((one) => one.operation)))
      await client.do({ kind: 'measure', operation, chains: 256, seconds: FIRST_WARMUP_SECONDS, warmupSeconds: 0 })
    const rounds = []
    for (let round = 0; round < options.rounds; round++)
      rounds.push(
        await measureAll(round % 2 === 0 ? scenarios : scenarios.toReversed(), { cluster, client, references }),
      )
    return report(scenarios, rounds)
  } finally {
    client.stop()
    bare.stop()
    await cluster.close()
  }
}

async function measureAll(scenarios, { cluster, client, references }) {
  const figures = new Map()
  for (const name of new Set(scenarios.map(({ beside }) => beside))) figures.set(name, await references[name]())
  for (const { name, operation, chains } of scenarios) {
    const { seconds, warmupSeconds } = options
    const one = await client.measure({ operation, chains, seconds, warmupSeconds }, cluster.nodes)
    figures.set(name, one)
    console.log(`${name.padEnd(10)} ${one.perSecond.toFixed(0).padStart(7)} ops/s`)
  }
  return figures
}

function report(scenarios, rounds) {
  const rows = scenarios.map(({ name, beside, goal }) => {
    const row = { name, beside, goal }
    for (const figure of FIGURES) row[figure] = rounded(median(rounds.map((round) => round.get(name)[figure])))
    const ratios = rounds.map((round) => round.get(name).perSecond / round.get(beside))
    Object.assign(row, summariseRatios(ratios))
    return row
  })
  const references = Object.fromEntries(
    [...new Set(scenarios.map(({ beside }) => beside))].map((name) => [
      name,
      rounded(median(rounds.map((round) => round.get(name)))),
    ]),
  )
  const run = { ...describeRun(), benchmark: 'native', ...options, valueBytes: VALUE_BYTES, references, rows }
  console.log(
    `\nMedians of ${options.rounds} rounds of ${options.seconds} s, ${run.commit}; baselines:`,
    references,
    '\n',
  )
  console.log(formatRows(rows, COLUMNS))
  if (flags.quick) return 0
  recordRun(run)
  return rows.every(({ ratio, goal = 0 }) => ratio >= goal) ? 0 : 1
}

process.exitCode = await main()
