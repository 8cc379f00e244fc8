import { join } from 'node:path'
import { LocalCluster } from '../tools/local-cluster.ts'
import { moduleUrlOf, otherBuilds, THIS_BUILD } from './support/checkouts.ts'
import { compare } from './support/compare.ts'
import { readFlags } from './support/flags.ts'
import {
  type ClusterSubject,
  clientLoad,
  dataSet,
  fillOverHttp,
  httpLoad,
  openConnectClient,
  startHttpClient,
} from './support/loads.ts'
import { ROUND_OPTIONS } from './support/rounds.ts'
import { makeRunDirectory } from './support/run-directory.ts'
import { formatRows } from './support/summary.ts'

/**
 * Compares this build with other checkouts, using one cluster per build. Ratios are relative to
 * the first checkout. Name a checkout twice to see the noise. Flags for Node.js may follow a
 * directory in the same argument, as {@link otherBuilds} shows.
 */
const flags = readFlags('builds BUILT_CHECKOUT…', {
  ...ROUND_OPTIONS,
  rounds: { ...ROUND_OPTIONS.rounds, default: 7 },
  seconds: { help: 'length of each measurement', default: 3, quick: 0.5 },
  warmup: { help: 'seconds of each load before the first round', default: 5, quick: 0.5 },
  connections: { help: 'list of connection counts', default: '1,64,256', quick: '16' },
  targets: { help: 'nodes that get HTTP requests', listOf: ['one', 'all'], default: 'one,all' },
  methods: { help: 'over HTTP', listOf: ['PUT', 'GET'], default: 'PUT' },
  connect: { help: 'through connect()', listOf: ['put', 'get', 'scan', 'batch', 'spread'], default: '' },
  nodes: { help: 'nodes per cluster', default: 3 },
  ranges: { help: 'number of initial ranges', default: 1 },
  keys: { help: 'number of keys', default: 20_000, quick: 1_000 },
})
const { rounds, seconds } = flags

const COLUMNS = [
  ['', 'name'],
  ['req/s', 'perSec', 0],
  ['p50 ms', 'p50Ms', 2],
  ['p99 ms', 'p99Ms', 2],
  ['CPU µs/req', 'cpuMicros', 1],
  ['frames/req', 'frames', 2],
  ['rate', 'ratio', 2],
  ['min', 'ratioMin', 2],
  ['max', 'ratioMax', 2],
  ['p50', 'p50Ratio', 2],
  ['CPU', 'cpuRatio', 2],
  ['', 'note'],
] as const

const data = dataSet(flags.keys)
const httpClient = startHttpClient()
const loads = [
  ...flags.methods.flatMap((method) =>
    flags.connections
      .split(',')
      .flatMap((count) =>
        flags.targets.map((target) =>
          httpLoad({ client: httpClient, method, connections: Number(count), target, data }),
        ),
      ),
  ),
  ...flags.connect.map((operation) =>
    clientLoad({ operation, inFlight: ['put', 'get'].includes(operation) ? 256 : 16 }),
  ),
]
const builds = [...otherBuilds(flags.positionals), THIS_BUILD]
const directory = makeRunDirectory(flags.data)
const subjects: ClusterSubject[] = []
try {
  for (const build of builds) {
    const { name, bin, runtimeFlags } = build
    const shape = { nodes: flags.nodes, initialRanges: flags.ranges }
    const cluster = await LocalCluster.create({ directory: join(directory, name), ...shape, bin, runtimeFlags })
    const subject: ClusterSubject = { name, cluster, nodes: cluster.nodes }
    subjects.push(subject)
    await cluster.start()
    if (flags.connect.length === 0) await fillOverHttp(subject, data)
    else subject.client = await openConnectClient(cluster.nodes, data, moduleUrlOf(build, 'index'))
  }
  const rows = await compare({ subjects, loads, flags })
  console.log(`\nMedians of ${rounds} rounds of ${seconds} s; ratios to ${flags.positionals[0]}\n`)
  console.log(formatRows(rows, COLUMNS))
} finally {
  httpClient.stop()
  for (const { client } of subjects) client?.stop()
  await Promise.all(subjects.map(({ cluster }) => cluster.close()))
}
