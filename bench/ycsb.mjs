import { rmSync } from 'node:fs'
import { parseArgs } from 'node:util'
import { LocalCluster } from '../tools/local-cluster.mjs'
import { JobProcess } from './job-process.mjs'
import { DATA_PATH, describeRun, keepLine, makeRunDirectory } from './run-record.mjs'
import { formatRows, rounded } from './summary.mjs'
import { WORKLOADS } from './ycsb/workloads.mjs'

/**
 * Runs the YCSB core workloads over HTTP and through `connect()`, each on a new three-node cluster.
 * Records are 1 KiB and start out in one range. Exits with 1 if an operation fails.
 */
const HELP = `npm run bench -- ycsb [options]
  --workloads A,B      (A,B,C,D,E,F)
  --via http,native    (both)
  --records N          loaded before (100000)
  --seconds N          of each workload (10)
  --chains N           operations under way (64)
  --data DIR           where the clusters keep their data, on a real disk (bench/.data)
  --quick              does it run at all: 2,000 records and 1 s each; keeps no figures`

const { values: flags } = parseArgs({
  options: {
    workloads: { type: 'string', default: Object.keys(WORKLOADS).join() },
    via: { type: 'string', default: 'http,native' },
    records: { type: 'string' },
    seconds: { type: 'string' },
    chains: { type: 'string', default: '64' },
    data: { type: 'string', default: DATA_PATH },
    quick: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
})
const options = {
  records: Number(flags.records ?? (flags.quick ? 2_000 : 100_000)),
  seconds: Number(flags.seconds ?? (flags.quick ? 1 : 10)),
  chains: Number(flags.chains),
}
const COLUMNS = [
  ['', 'name'],
  ['a second', 'perSecond', 0],
  ['p50 ms', 'p50Ms', 2],
  ['p99 ms', 'p99Ms', 2],
]

async function main() {
  const rows = []
  for (const via of flags.via.split(',')) rows.push(...(await runAll(via, flags.workloads.split(','))))
  console.log(`\n${formatRows(rows, COLUMNS)}`)
  if (!flags.quick) keepLine({ ...describeRun(), benchmark: 'ycsb', ...options, rows })
}

async function runAll(via, workloads) {
  const directory = makeRunDirectory(flags.data)
  const cluster = await LocalCluster.create({ directory })
  const client = new JobProcess(new URL('ycsb/client.mjs', import.meta.url))
  const rows = []
  const run = async (name, job) => {
    const figures = await client.do({ ...options, ...job })
    const row = { name: `${name} ${via}` }
    for (const [figure, value] of Object.entries(figures)) row[figure] = rounded(value)
    rows.push(row)
    console.log(`${row.name.padEnd(12)} ${figures.perSecond.toFixed(0).padStart(7)} a second`)
  }
  try {
    await cluster.start()
    const { nodes } = cluster
    const places = { addresses: nodes.map((node) => node.peerAddress), urls: nodes.map(({ url }) => url) }
    await client.do({ kind: 'open', via, ...places })
    await run('load', { kind: 'load' })
    for (const workload of workloads) await run(workload, { kind: 'run', workload })
    await client.do({ kind: 'close' })
    return rows
  } finally {
    client.stop()
    await cluster.close()
    rmSync(directory, { recursive: true, force: true })
  }
}

if (flags.help) console.log(HELP)
else await main()
