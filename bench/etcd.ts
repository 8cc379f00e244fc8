import { join } from 'node:path'
import { LocalCluster } from '../tools/local-cluster.ts'
import { EtcdCluster, etcdVersion } from './etcd/etcd-cluster.ts'
import { type GoJobs, openGoClient } from './etcd/go-client.ts'
import { compare, type Load } from './support/compare.ts'
import { readFlags } from './support/flags.ts'
import type { JobProcess } from './support/job-process.ts'
import {
  changeSettings,
  clientLoad,
  dataSet,
  fillOverHttp,
  type HttpSubject,
  httpLoad,
  type LoadFigures,
  openConnectClient,
  startHttpClient,
} from './support/loads.ts'
import { ROUND_OPTIONS } from './support/rounds.ts'
import { makeRunDirectory } from './support/run-directory.ts'
import { formatRows } from './support/summary.ts'

interface Subject extends HttpSubject {
  name: string
  client?: JobProcess<Pick<GoJobs, 'measure'>>
}

interface Group {
  name: string
  isGrpc: boolean
  loads: Load<Subject, LoadFigures>[]
}

const BULK = 'txn-of-100-puts'
const GRPC_OPERATIONS = ['compare-and-put', 'put', 'put-one-key', 'get', BULK]

/**
 * Compares three Cordillera nodes with three etcd nodes on the same disk: `connect()` with etcd's
 * Go client, and HTTP with etcd's JSON gateway. Both sync writes on a majority and serve
 * linearizable reads. With `grpc`, the Go client also loads Cordillera's etcd port.
 */
const flags = readFlags('etcd', {
  ...ROUND_OPTIONS,
  seconds: { help: 'length of each measurement', default: 2, quick: 0.5 },
  warmup: { help: 'seconds of each load before the first round', default: 5, quick: 0.5 },
  // With 64 in flight, a transaction of 100 puts can take longer than a quick measurement.
  'in-flight': { help: 'calls in flight, or HTTP connections', default: 64, quick: 4 },
  via: { help: 'how to send', listOf: ['client', 'http', 'grpc'], default: 'client,http,grpc' },
  only: { help: 'the loads; only gRPC has all of them', listOf: GRPC_OPERATIONS, default: GRPC_OPERATIONS.join() },
  target: { help: 'nodes that get the loads over gRPC', oneOf: ['one', 'all'], default: 'all' },
  ranges: { help: "Cordillera's initial ranges, which do not merge", default: 1 },
  keys: { help: 'number of keys', default: 20_000, quick: 1_000 },
})
const { rounds, seconds, 'in-flight': inFlight, via } = flags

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
] as const
const NOTE_COLUMN = ['', 'note'] as const

const data = dataSet(flags.keys)
const httpClient = startHttpClient()
const basics = flags.only.filter((one) => one === 'put' || one === 'get')
const methods = basics.map((one) => (one === 'put' ? 'PUT' : 'GET'))
const LOADS: Record<string, Group['loads']> = {
  client: basics.map((operation) => clientLoad({ operation, inFlight })),
  http: (['one', 'all'] as const).flatMap((target) =>
    methods.map((method) => httpLoad({ client: httpClient, method, connections: inFlight, target, data })),
  ),
}

const version = etcdVersion()
const directory = makeRunDirectory(flags.data)
const operations = via.includes('grpc') && version !== undefined ? flags.only : []
const grpcLoad = (operation: string) => clientLoad({ operation, inFlight, via: 'grpc' })

/**
 * Each group gets new clusters, because some loads slow down all later ones:
 * - After large transactions, etcd 3.4 reads several times slower until it restarts.
 * - After the first etcd request, Cordillera keeps old versions in all keyspaces.
 */
const GROUPS: Group[] = [
  { name: 'native', isGrpc: false, loads: via.flatMap((one) => LOADS[one] ?? []) },
  { name: 'grpc', isGrpc: true, loads: operations.filter((one) => one !== BULK).map(grpcLoad) },
  { name: 'bulk', isGrpc: true, loads: operations.filter((one) => one === BULK).map(grpcLoad) },
]

const title = `Medians of ${rounds} rounds of ${seconds} s${version === undefined ? '' : `, beside etcd ${version}`}`
const columns = [...(version === undefined ? COLUMNS.slice(0, -3) : COLUMNS), NOTE_COLUMN]
for (const group of GROUPS) {
  if (group.loads.length > 0) console.log(`\n${title}\n\n${formatRows(await measure(group), columns)}\n`)
}
httpClient.stop()

async function measure({ name, isGrpc, loads }: Group) {
  const place = { directory: join(directory, name) }
  const cluster = await LocalCluster.create({ ...place, etcd: isGrpc, initialRanges: flags.ranges })
  const etcd = version === undefined ? undefined : await EtcdCluster.create(place)
  const subjects: Subject[] = []
  const prepare = async (subject: Subject, openClient: () => Promise<Required<Subject>['client']>) => {
    console.log(`writing ${flags.keys} keys to ${subject.name}`)
    if (isGrpc || via.includes('client')) subject.client = await openClient()
    else await fillOverHttp(subject, data)
    subjects.push(subject)
  }
  // `connect()` finds the leaders by itself, so it is compared with a client of etcd's leader.
  const isSpread = isGrpc && flags.target === 'all'
  const goClient = (urls: string[]) => openGoClient(directory, isSpread ? urls : urls.slice(0, 1), data)
  try {
    if (etcd !== undefined) {
      await etcd.start()
      await prepare({ name: 'etcd', api: 'etcd', nodes: etcd.nodes }, () => goClient(etcd.nodes.map(({ url }) => url)))
    }
    await cluster.start()
    if (flags.ranges > 1) await changeSettings(cluster, { rangeMergeBytes: 0 })
    const { nodes } = cluster
    await prepare({ name: 'cordillera', nodes }, () =>
      isGrpc ? goClient(nodes.map(({ etcdUrl }) => etcdUrl)) : openConnectClient(nodes, data),
    )
    const measured = await compare({ subjects, loads, flags })
    await etcd?.checkLeader()
    return measured
  } finally {
    for (const { client } of subjects) client?.stop()
    await Promise.all([cluster.close(), etcd?.close()])
  }
}
