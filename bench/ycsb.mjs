import { LocalCluster } from '../tools/local-cluster.mjs'
import { readFlags } from './support/flags.mjs'
import { JobProcess } from './support/job-process.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'
import { formatRows, rounded } from './support/summary.mjs'

/**
 * Runs the YCSB core workloads over HTTP and through `connect()`, each on a new three-node cluster.
 * Records are 1 KiB and start out in one range. Exits with 1 if an operation fails.
 */
const flags = readFlags('ycsb', {
  workloads: { help: 'list of workloads', default: 'A,B,C,D,E,F' },
  via: { help: 'list of APIs', default: 'http,native' },
  records: { help: 'number of records to load', default: 100_000, quick: 2_000 },
  seconds: { help: 'length of each measurement', default: 10, quick: 1 },
  chains: { help: 'operations in flight', default: 64 },
})

const options = {
  records: flags.records,
  seconds: flags.seconds,
  chains: flags.chains,
}
const COLUMNS = [
  ['', 'name'],
  ['ops/s', 'perSecond', 0],
  ['p50 ms', 'p50Ms', 2],
  ['p99 ms', 'p99Ms', 2],
]

async function main() {
  const rows = []
  for (const via of flags.via.split(',')) rows.push(...(await runAll(via, flags.workloads.split(','))))
  console.log(`\n${formatRows(rows, COLUMNS)}`)
  if (!flags.quick) recordRun({ ...describeRun(), benchmark: 'ycsb', ...options, rows })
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
    console.log(`${row.name.padEnd(12)} ${figures.perSecond.toFixed(0).padStart(7)} ops/s`)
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
  }
}

await main()
