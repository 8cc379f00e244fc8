import { execFileSync } from 'node:child_process'
import { rmSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { LocalCluster } from '../tools/local-cluster.mjs'
import { atLeast, atMost, exitCodeOf, printClaims, verdictsOf } from './claims.mjs'
import { VALUE_BYTES } from './keys.mjs'
import { DATA_PATH, describeRun, keepLine, makeRunDirectory } from './run-record.mjs'
import { SteadyLoad } from './steady/steady-load.mjs'
import { formatRows, rounded } from './summary.mjs'

/**
 * Offers more writes than the cluster can handle. A closed loop first finds the best rate. An open
 * loop then runs at half that rate, at a multiple of it, and at half again.
 *
 * Exits with 1 unless all of these hold:
 * - Throughput under overload is at least 60 % of the best rate.
 * - All other writes get a 429 or 503 with `Retry-After`.
 * - After 30 s of recovery, the p99 is at most twice its earlier value.
 */
const HELP = `npm run bench -- overload [options]
  --times X            of the best rate (2)
  --seconds N          length of the overload (20)
  --connections N      of the closed loop (256)
  --clients N          of the open one, one write at a time each (15000)
  --data DIR           where the cluster keeps its data, on a real disk (bench/.data)`

const { values: flags } = parseArgs({
  options: {
    times: { type: 'string', default: '2' },
    seconds: { type: 'string', default: '20' },
    connections: { type: 'string', default: '256' },
    clients: { type: 'string', default: '15000' },
    data: { type: 'string', default: DATA_PATH },
    help: { type: 'boolean', default: false },
  },
})
const options = {
  times: Number(flags.times),
  seconds: Number(flags.seconds),
  connections: Number(flags.connections),
  clients: Number(flags.clients),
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
      atMost(
        'otherwise failed',
        overload.failed + after.failed,
        0,
        'writes were neither done nor refused in good form',
      ),
      atMost('recovered', after.p99Ms / before.p99Ms, 2, 'times the p99 at half the best rate, before and after'),
    ]
    console.log(`\n${formatRows(rows, COLUMNS)}\n`)
    printClaims(claims)
    keepLine({ ...describeRun(), benchmark: 'overload', ...options, rows, claims: verdictsOf(claims) })
    return exitCodeOf(claims)
  } finally {
    await cluster.close()
    rmSync(directory, { recursive: true, force: true })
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
  return new Map([
    ['best', best],
    ...phases.map(([name, share]) => [name, { due: share * perSec, ...figures.get(name) }]),
  ])
}

function rowOf(name, { due, seconds, writes, p50Ms, p99Ms, maxMs, failures }) {
  const refused = (failures[429] ?? 0) + (failures[503] ?? 0)
  const failed = Object.values(failures).reduce((sum, count) => sum + count, 0) - refused
  const figures = { perSec: writes / seconds, p50Ms, p99Ms, maxMs }
  for (const figure of Object.keys(figures)) figures[figure] = rounded(figures[figure])
  return { name, due: due && rounded(due), ...figures, refused, failed, failures }
}

if (flags.help) console.log(HELP)
else process.exitCode = await main()
