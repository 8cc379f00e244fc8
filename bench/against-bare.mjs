import { existsSync } from 'node:fs'
import { bin, LocalCluster } from '../tools/local-cluster.mjs'
import { startBare } from './support/bare.mjs'
import { readFlags } from './support/flags.mjs'
import { KEY_KINDS, VALUE_BYTES } from './support/keys.mjs'
import { fill, measure } from './support/measure.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'
import { GOALS, scenariosFor } from './support/scenarios.mjs'
import { formatGoals, formatRows, reportErrors, summarise } from './support/summary.mjs'

/**
 * The default benchmark: compares a three-node cluster with a bare `node:http` server. Exits with 1
 * if a request fails.
 */
const flags = readFlags('[NAME | --list]', {
  rounds: { help: 'number of rounds', default: 5, quick: 1 },
  seconds: { help: 'length of each measurement', default: 8, quick: 2 },
  connections: { help: 'list of connection counts', default: '64,256' },
  keys: { help: 'number of keys', default: 100_000, quick: 10_000 },
  kind: { help: 'keys: hex (hashes) or user (numbered)', default: 'hex' },
  only: { help: 'filter scenarios by name, such as put,get' },
  scenarios: { help: 'list the scenarios and exit', default: false },
})

const options = {
  rounds: flags.rounds,
  seconds: flags.seconds,
  warmupSeconds: flags.quick ? 0.5 : 2,
  keys: flags.keys,
  connections: flags.connections.split(',').map(Number),
  kind: flags.kind,
}
const groups = scenariosFor({ connections: options.connections, only: flags.only })
const scenarios = groups.flatMap((group) => group.scenarios)

if (flags.scenarios) console.log(scenarios.map(({ name }) => name).join('\n'))
else process.exitCode = await main()

async function main() {
  if (!(options.kind in KEY_KINDS) || scenarios.length === 0) {
    console.error('Unknown --kind, or no scenario matches --only. See --help.')
    return 1
  }
  if (!existsSync(bin)) {
    console.error('The packages are not built. Run `npm run build`.')
    return 1
  }
  const directory = makeRunDirectory(flags.data)
  const cluster = await LocalCluster.create({ directory })
  const bare = await startBare()
  try {
    await cluster.start()
    console.log(`Writing ${options.keys} keys …`)
    await fill({ ...options, urls: cluster.nodes.map(({ url }) => url), connections: 64 })
    const rows = summarise(scenarios, await runRounds(cluster, bare))
    report(rows)
    return reportErrors(rows)
  } finally {
    bare.stop()
    await Promise.all(cluster.nodes.map((node) => node.stop()))
  }
}

/** Rotates the order of the targets each round, so that no target is always measured first. */
async function runRounds(cluster, bare) {
  const rounds = []
  for (let round = 0; round < options.rounds; round++) {
    const figures = new Map()
    for (const group of groups) {
      for (const scenario of reordered(group.scenarios, round)) {
        await waitUntilIdle(cluster)
        const one = await measureScenario(scenario, cluster, bare)
        figures.set(scenario.name, one)
        const failed = Object.keys(one.errors).length > 0 ? `  ${JSON.stringify(one.errors)}` : ''
        console.log(
          `round ${round + 1}  ${scenario.name.padEnd(12)} ${one.requestsPerSec.toFixed(0).padStart(6)} req/s${failed}`,
        )
      }
    }
    rounds.push(figures)
  }
  return rounds
}

function reordered(items, by) {
  const at = by % items.length
  return [...items.slice(at), ...items.slice(0, at)]
}

function measureScenario({ operation, connections, target }, cluster, bare) {
  const urls = { bare: [bare.url], one: [cluster.nodes[0].url], all: cluster.nodes.map(({ url }) => url) }[target]
  const job = { ...options, urls, connections, method: operation.toUpperCase() }
  return measure(job, target === 'bare' ? [bare] : cluster.nodes)
}

/** Keeps background work, such as a flush, from spilling into the next measurement. */
async function waitUntilIdle(cluster) {
  const STEP_MS = 250
  const IDLE_SHARE = 0.1
  for (let waitedMs = 0; waitedMs < 10_000; waitedMs += STEP_MS) {
    const before = totalCpuSeconds(cluster)
    await new Promise((done) => setTimeout(done, STEP_MS))
    if (totalCpuSeconds(cluster) - before <= (IDLE_SHARE * STEP_MS) / 1000) return
  }
}

function totalCpuSeconds({ nodes }) {
  return nodes.reduce((sum, node) => sum + node.cpuSeconds(), 0)
}

function report(rows) {
  const run = {
    ...describeRun(),
    ...options,
    valueBytes: VALUE_BYTES,
    rows,
  }
  console.log(
    `\nMedians of ${options.rounds} rounds of ${options.seconds} s, Node.js ${run.node}, ${run.cores} cores, ${run.commit}\n`,
  )
  console.log(formatRows(rows))
  console.log(`\n${formatGoals(GOALS, rows).join('\n')}`)
  if (!flags.quick) recordRun(run)
}
