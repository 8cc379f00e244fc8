import { LocalCluster } from '../tools/local-cluster.mjs'
import { EtcdCluster, etcdVersion } from './etcd/etcd-cluster.mjs'
import { openGoClient } from './etcd/go-client.mjs'
import { compare } from './support/compare.mjs'
import { readFlags } from './support/flags.mjs'
import { clientLoad, dataSet, fillOverHttp, httpLoad, openConnectClient } from './support/loads.mjs'
import { makeRunDirectory } from './support/run-directory.mjs'
import { formatRows } from './support/summary.mjs'

const GRPC_OPERATIONS = ['compare-and-put', 'put', 'put-one-key', 'get', 'txn-of-100-puts']

/**
 * Compares three Cordillera nodes with three etcd nodes on the same disk: `connect()` with etcd's
 * Go client, and HTTP with etcd's JSON gateway. Both sync writes on a majority and serve
 * linearizable reads. With `grpc`, the Go client also loads Cordillera's etcd port.
 */
const flags = readFlags('etcd', {
  rounds: { help: 'number of rounds', default: 3, quick: 1 },
  seconds: { help: 'length of each measurement', default: 3, quick: 0.5 },
  warmup: { help: 'seconds of each load before the first round', default: 5, quick: 0.5 },
  // With 64 in flight, a transaction of 100 puts can take longer than a quick measurement.
  'in-flight': { help: 'calls in flight, or HTTP connections', default: 64, quick: 4 },
  via: { help: 'how to send', listOf: ['client', 'http', 'grpc'], default: 'client,http,grpc' },
  only: { help: 'the loads over gRPC', listOf: GRPC_OPERATIONS, default: GRPC_OPERATIONS.join() },
  keys: { help: 'number of keys', default: 20_000, quick: 1_000 },
})
const { rounds, seconds, warmup: warmupSeconds, 'in-flight': inFlight, via } = flags

const COLUMNS = [
  ['', 'name'],
  ['req/s', 'perSec', 0],
  ['p50 ms', 'p50Ms', 1],
  ['p99 ms', 'p99Ms', 1],
  ['servers µs', 'cpuMicros', 0],
  ['client µs', 'clientCpuMicros', 0],
  ['of etcd', 'ratio', 2],
  ['min', 'ratioMin', 2],
  ['max', 'ratioMax', 2],
]

const data = dataSet(flags.keys)
const LOADS = {
  client: ['put', 'get'].map((operation) => clientLoad({ operation, inFlight })),
  grpc: flags.only.map((operation) => clientLoad({ operation, inFlight, via: 'grpc' })),
  http: ['one', 'all'].flatMap((target) =>
    ['PUT', 'GET'].map((method) => httpLoad({ method, connections: inFlight, target, data })),
  ),
}

const version = etcdVersion()
const hasGrpc = via.includes('grpc') && version !== undefined
const directory = makeRunDirectory(flags.data)
const cluster = await LocalCluster.create({ directory, etcd: hasGrpc })
const etcd = version === undefined ? undefined : await EtcdCluster.create({ directory })
const subjects = []
try {
  if (etcd !== undefined) {
    await etcd.start()
    // The leader is etcd's best endpoint, because the others forward to it.
    const [leader] = etcd.nodes
    await prepare({ name: 'etcd', api: 'etcd', nodes: etcd.nodes }, () => openGoClient(directory, [leader.url], data))
  }
  await cluster.start()
  const baseline = [...subjects]
  const rows = []
  const measure = async (loads, openClient) => {
    const subject = { name: 'cordillera', nodes: cluster.nodes }
    await prepare(subject, openClient)
    rows.push(...(await compare({ subjects: [...baseline, subject], loads, rounds, seconds, warmupSeconds })))
  }
  const native = via.flatMap((one) => (one === 'grpc' ? [] : LOADS[one]))
  if (native.length > 0) await measure(native, () => openConnectClient(cluster.nodes, data))
  // These come last, because the first etcd request makes all keyspaces keep old versions.
  if (hasGrpc) await measure(LOADS.grpc, () => openGoClient(directory, [cluster.nodes[0].etcdUrl], data))
  await etcd?.checkLeader()
  console.log(`\nMedians of ${rounds} rounds of ${seconds} s${etcd === undefined ? '' : `, beside etcd ${version}`}\n`)
  console.log(formatRows(rows, etcd === undefined ? COLUMNS.slice(0, -3) : COLUMNS))
} finally {
  for (const { client } of subjects) client?.stop()
  await Promise.all([cluster.close(), etcd?.close()])
}

async function prepare(subject, openClient) {
  console.log(`writing ${flags.keys} keys to ${subject.name}`)
  if (via.includes('client') || hasGrpc) subject.client = await openClient()
  else await fillOverHttp(subject, data)
  subjects.push(subject)
}
