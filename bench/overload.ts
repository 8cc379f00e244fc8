import { execFileSync } from 'node:child_process'
import { setTimeout as pause } from 'node:timers/promises'
import { LocalCluster, type NodeProcess } from '../tools/local-cluster.ts'
import type { PhaseFigures } from './overload/generator.ts'
import { type LoadOptions, SteadyLoad } from './overload/steady-load.ts'
import { WRITE_KINDS } from './overload/write-kinds.ts'
import { namesOf, readFlags } from './support/flags.ts'
import { ROUND_OPTIONS, steadyMedians } from './support/rounds.ts'
import { makeRunDirectory } from './support/run-directory.ts'
import { formatRows } from './support/summary.ts'

/**
 * Offers more writes than the cluster can handle. A closed loop first finds a base rate. An open
 * loop then runs at half that rate, at a multiple of it, and at half again. A write counts for the
 * phase in which it was due, however late it ends. So read `succeeded/s` together with the latency.
 * Only `goodput/s` counts writes where they ended, if they succeeded within ten seconds.
 *
 * The writes are small puts, puts of 100 kB, or batches of four keys over 16 ranges.
 *
 * Every write must succeed, or get a 429 or 503 with `Retry-After`. Otherwise it exits with 1.
 */
const flags = readFlags('overload', {
  writes: { help: 'kind of write', default: 'put', oneOf: namesOf(WRITE_KINDS) },
  times: { help: 'offered load, as a multiple of the base rate', default: 5, quick: 1 },
  seconds: { help: 'length of the overload', default: 20, quick: 1 },
  calm: { help: 'seconds of each other phase', default: 10, quick: 0.5 },
  connections: { help: 'connections in the closed loop', default: 256 },
  clients: { help: 'most connections in the open loop', default: 15_000, quick: 256 },
  ...ROUND_OPTIONS,
})

const ROUND_MS = flags.quick ? 500 : 4_000
const CALM_MS = flags.calm * 1_000
/** A node answers every write within this time, so its connection is then free again. */
const TIMEOUT_SECONDS = 5
const COLUMNS = [
  ['', 'name'],
  ['due/s', 'due', 0],
  ['succeeded/s', 'perSec', 0],
  ['goodput/s', 'goodput', 0],
  ['p50 ms', 'p50Ms', 1],
  ['p99 ms', 'p99Ms', 1],
  ['max ms', 'maxMs', 0],
  ['refused', 'refused', 0],
  ['otherwise failed', 'failed', 0],
  ['', 'note'],
] as const

type Measured = PhaseFigures & { due?: number; note?: string | undefined }

async function main() {
  const directory = makeRunDirectory(flags.data)
  const cluster = await LocalCluster.create({ directory, ...(flags.writes === 'batch' && { initialRanges: 16 }) })
  try {
    await cluster.start()
    // Pin the nodes to one core, so that the load generator can outrun them on another.
    for (const { pid } of cluster.nodes) execFileSync('taskset', ['--all-tasks', '--cpu-list', '--pid', '0', `${pid}`])
    const phases = await measureAll(cluster.nodes)
    const rows = [...phases].map(([name, figures]) => rowOf(name, figures))
    console.log(`\n${formatRows(rows, COLUMNS)}`)
    const failing = rows.filter(({ failed }) => failed > 0)
    for (const { name, failures } of failing) console.log(`FAILED  ${name}: ${JSON.stringify(failures)}`)
    return failing.length > 0 ? 1 : 0
  } finally {
    await cluster.close()
  }
}

async function measureAll(nodes: NodeProcess[]) {
  const addresses = nodes
    .map(({ url }) => new URL(url))
    .map(({ hostname, port }) => ({ host: hostname, port: Number(port) }))
  const place = { addresses, connections: flags.connections, keys: 100_000, writes: flags.writes }
  // A base rate from cold nodes would make the overload smaller than it claims to be.
  const { note } = await steadyMedians(() => closedLoopRate(place), flags)
  const base = { ...(await runClosedLoop(place, CALM_MS)), note }
  const perSec = base.writes / base.seconds

  const connections = Math.min(flags.clients, Math.ceil(flags.times * perSec * TIMEOUT_SECONDS) + 1)
  const open = await SteadyLoad.open({ ...place, connections })
  const phases: (readonly [name: string, times: number, ms: number])[] = [
    ['before', 0.5, CALM_MS],
    ['overload', flags.times, flags.seconds * 1_000],
    ...[0, 1, 2, 3].map((i) => [`after ${i * flags.calm} s`, 0.5, CALM_MS] as const),
  ]
  for (const [name, times, ms] of phases) {
    open.begin(name, times * perSec)
    console.log(`${name} …`)
    await pause(ms)
  }
  const figures = await open.finish()
  const measured = phases.map(([name, times]) => [name, { due: times * perSec, ...figures.get(name)! }] as const)
  return new Map<string, Measured>([['base', base], ...measured])
}

async function closedLoopRate(place: LoadOptions) {
  const { writes, seconds } = await runClosedLoop(place, ROUND_MS)
  return { perSec: writes / seconds }
}

async function runClosedLoop(place: LoadOptions, ms: number) {
  const closed = await SteadyLoad.open(place)
  closed.begin('lead-in')
  await pause(ROUND_MS / 4)
  closed.begin('measured')
  await pause(ms)
  return (await closed.finish()).get('measured')!
}

function rowOf(name: string, { due, seconds, writes, timely, p50Ms, p99Ms, maxMs, failures, note }: Measured) {
  const refused = (failures[429] ?? 0) + (failures[503] ?? 0)
  const failed = Object.values(failures).reduce((sum, count) => sum + count, 0) - refused
  return {
    name,
    due,
    perSec: writes / seconds,
    goodput: timely / seconds,
    p50Ms,
    p99Ms,
    maxMs,
    refused,
    failed,
    failures,
    note,
  }
}

process.exitCode = await main()
