import { execFileSync } from 'node:child_process'
import { setTimeout as pause } from 'node:timers/promises'
import { LocalCluster } from '../tools/local-cluster.mjs'
import { atLeast, atMost, exitCodeOf, printClaims, verdictsOf } from './support/claims.mjs'
import { readFlags } from './support/flags.mjs'
import { VALUE_BYTES } from './support/keys.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'
import { SteadyLoad } from './support/steady/steady-load.mjs'
import { formatRows, rounded } from './support/summary.mjs'

/**
 * Offers more writes than the cluster can handle. A closed loop first finds the best rate. An open
 * loop then runs at half that rate, at a multiple of it, and at half again.
 *
 * Exits with 1 unless all of these hold:
 * - Throughput under overload is at least 60 % of the best rate.
 * - All other writes get a 429 or 503 with `Retry-After`.
 * - After 30 s of recovery, the p99 is at most twice its earlier value.
 */
const flags = readFlags('overload', {
  times: { help: 'offered load, as a multiple of the best rate', default: 2 },
  seconds: { help: 'length of the overload', default: 20 },
  connections: { help: 'connections in the closed loop', default: 256 },
  clients: { help: 'connections in the open loop', default: 15_000 },
})

const options = {
  times: flags.times,
  seconds: flags.seconds,
  connections: flags.connections,
  clients: flags.clients,
}
const WARMUP_MS = 10_000
const CALM_MS = 10_000
const COLUMNS = [
  ['', 'name'],
  ['due/s', 'due', 0],
  ['done/s', 'perSec', 0],
  ['p50 ms', 'p50Ms', 1],
  ['p99 ms', 'p99Ms', 1],
  ['max ms', 'maxMs', 0],
  ['refused', 'refused', 0],
  ['otherwise failed', 'failed', 0],
]

async function main() {
  const directory = makeRunDirectory(flags.data)
  const cluster = await LocalCluster.create({ directory })
  try {
    await cluster.start()
    // Pin the nodes to one core, so that the load generator can outrun them on another.
    for (const { pid } of cluster.nodes) execFileSync('taskset', ['--all-tasks', '--cpu-list', '--pid', '0', `${pid}`])
    const phases = await measureAll(cluster.nodes)
    const rows = [...phases].map(([name, figures]) => rowOf(name, figures))
    const [best, before, overload, , after] = rows
    const claims = [
      atLeast('completed', overload.perSec / best.perSec, 0.6, 'of the best rate'),
      atMost('otherwise failed', overload.failed + after.failed, 0, 'writes failed without a proper refusal'),
      atMost('recovered', after.p99Ms / before.p99Ms, 2, 'times the p99 before the overload'),
    ]
    console.log(`\n${formatRows(rows, COLUMNS)}\n`)
    printClaims(claims)
    recordRun({ ...describeRun(), benchmark: 'overload', ...options, rows, claims: verdictsOf(claims) })
    return exitCodeOf(claims)
  } finally {
    await cluster.close()
  }
}

async function measureAll(nodes) {
  const addresses = nodes.map(({ url }) => new URL(url)).map(({ hostname, port }) => ({ host: hostname, port }))
  const place = { addresses, connections: options.connections, keys: 100_000, valueBytes: VALUE_BYTES }
  const closed = await SteadyLoad.open(place)
  closed.begin('warm-up')
  await pause(WARMUP_MS)
  closed.begin('best')
  await pause(CALM_MS)
  const best = (await closed.finish()).get('best')
  const perSec = best.writes / best.seconds

  const open = await SteadyLoad.open({ ...place, connections: options.clients })
  const phases = [
    ['before', 0.5, CALM_MS],
    ['overload', options.times, options.seconds * 1_000],
    ['settling', 0.5, 3 * CALM_MS],
    ['after', 0.5, CALM_MS],
  ]
  for (const [name, share, ms] of phases) {
    open.begin(name, share * perSec)
    console.log(`${name} …`)
    await pause(ms)
  }
  const figures = await open.finish()
  const measured = phases.map(([name, share]) => [name, { due: share * perSec, ...figures.get(name) }])
  return new Map(Object.entries({ best, ...Object.fromEntries(measured) }))
}

function rowOf(name, { due, seconds, writes, p50Ms, p99Ms, maxMs, failures }) {
  const refused = (failures[429] ?? 0) + (failures[503] ?? 0)
  const failed = Object.values(failures).reduce((sum, count) => sum + count, 0) - refused
  const figures = { perSec: writes / seconds, p50Ms, p99Ms, maxMs }
  for (const figure of Object.keys(figures)) figures[figure] = rounded(figures[figure])
  return { name, due: due && rounded(due), ...figures, refused, failed, failures }
}

process.exitCode = await main()
