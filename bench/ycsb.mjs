import { besideEtcd } from './etcd/etcd-cluster.mjs'
import { readFlags } from './support/flags.mjs'
import { JobProcess } from './support/job-process.mjs'
import { describeRun, recordRun } from './support/run-record.mjs'
import { formatRows, roundAll } from './support/summary.mjs'
import { WORKLOADS } from './ycsb/workloads.mjs'

/**
 * Runs the YCSB core workloads on three Cordillera nodes and three etcd nodes, back to back. The
 * API `client` is `connect()` or gRPC to etcd's leader, and `http` goes to all nodes in turn.
 * Records are 1 KiB. Exits with 1 if an operation fails.
 */
const flags = readFlags('ycsb', {
  workloads: { help: 'list of workloads', default: 'A,B,C,D,E,F' },
  via: { help: 'list of APIs', default: 'client,http' },
  records: { help: 'number of records to load', default: 50_000, quick: 1_000 },
  seconds: { help: 'length of each measurement', default: 5, quick: 0.3 },
  chains: { help: 'operations in flight', default: 64 },
})
const workloads = choices('workloads', Object.keys(WORKLOADS))
const vias = choices('via', ['client', 'http'])

const options = { records: flags.records, seconds: flags.seconds, chains: flags.chains }
const WARMUP_SECONDS = flags.seconds / 5
/** Gives V8 time to optimize the hot paths of an API. */
const FIRST_WARMUP_SECONDS = flags.seconds * 2
const COLUMNS = [
  ['', 'name'],
  ['ops/s', 'perSecond', 0],
  ['etcd ops/s', 'etcdPerSecond', 0],
  ['ratio', 'ratio', 2],
  ['p50 ms', 'p50Ms', 1],
  ['etcd p50', 'etcdP50Ms', 1],
  ['p99 ms', 'p99Ms', 1],
  ['etcd p99', 'etcdP99Ms', 1],
  ['CPU µs/op', 'cpuMicros', 0],
  ['etcd µs/op', 'etcdCpuMicros', 0],
]

process.exitCode = await besideEtcd({ data: flags.data }, compare)

function choices(flag, allowed) {
  const chosen = flags[flag].split(',')
  if (!chosen.every((one) => allowed.includes(one))) throw new Error(`--${flag} must be among ${allowed.join(', ')}`)
  return chosen
}

async function compare({ cluster, etcd, version }) {
  const addresses = cluster.nodes.map((node) => node.peerAddress)
  const sides = [
    await openSide('cordillera', cluster.nodes, addresses),
    await openSide('etcd', etcd.nodes, [etcd.nodes[0].url]),
  ]
  try {
    const rows = [await measureBoth('load client', sides, { kind: 'load' })]
    for (const via of vias) {
      for (const side of sides) await side.do({ kind: 'run', via, workload: 'A', seconds: FIRST_WARMUP_SECONDS })
      for (const workload of workloads) {
        const order = rows.length % 2 === 0 ? sides : sides.toReversed()
        rows.push(await measureBoth(`${workload} ${via}`, order, { kind: 'run', via, workload }))
      }
    }
    console.log(`\nThree nodes against etcd ${version}\n\n${formatRows(rows, COLUMNS)}`)
    if (!flags.quick) recordRun({ ...describeRun(), benchmark: 'ycsb', etcd: version, ...options, rows })
    return 0
  } finally {
    for (const side of sides) side.stop()
  }
}

/** Starts the load generator of one system. */
async function openSide(system, nodes, addresses) {
  const client = new JobProcess(new URL('ycsb/client.mjs', import.meta.url))
  await client.do({ kind: 'open', system, addresses, urls: nodes.map(({ url }) => url) })
  return {
    system,
    do: (job) => client.do({ ...options, ...job }),
    cpuSeconds: () => nodes.reduce((sum, node) => sum + node.cpuSeconds(), 0),
    stop: () => client.stop(),
  }
}

async function measureBoth(name, sides, job) {
  const results = {}
  for (const side of sides) {
    if (job.kind === 'run') await side.do({ ...job, seconds: WARMUP_SECONDS })
    const before = side.cpuSeconds()
    const { operations, ...figures } = await side.do(job)
    results[side.system] = { ...figures, cpuMicros: ((side.cpuSeconds() - before) * 1e6) / operations }
    console.log(`${`${name}, ${side.system}`.padEnd(24)}${figures.perSecond.toFixed(0).padStart(7)} ops/s`)
  }
  const { cordillera, etcd } = results
  return roundAll({
    name,
    ...cordillera,
    etcdPerSecond: etcd.perSecond,
    etcdP50Ms: etcd.p50Ms,
    etcdP99Ms: etcd.p99Ms,
    etcdCpuMicros: etcd.cpuMicros,
    ratio: cordillera.perSecond / etcd.perSecond,
  })
}
