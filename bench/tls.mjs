import { join } from 'node:path'
import { LocalCluster, tlsOptions } from '../tools/local-cluster.mjs'
import { readFlags } from './support/flags.mjs'
import { fill, measure } from './support/measure.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'
import { formatRows, median, reportErrors, roundAll } from './support/summary.mjs'

/** Compares two clusters, one with TLS and one without. Exits with 1 if a request fails. */
const flags = readFlags('tls', {
  rounds: { help: 'number of rounds', default: 3, quick: 1 },
  seconds: { help: 'length of each measurement', default: 5, quick: 1 },
  connections: { help: 'number of connections', default: 64 },
  keys: { help: 'number of keys', default: 20_000, quick: 500 },
})
const { rounds, seconds, connections, keys } = flags
const options = { seconds, connections, keys, kind: 'hex', warmupSeconds: flags.quick ? 0.2 : 2 }

const SCENARIOS = [
  { name: 'PUT', method: 'PUT', asked: [0, 1, 2], counted: [0, 1, 2] },
  { name: 'GET', method: 'GET', asked: [0, 1, 2], counted: [0, 1, 2] },
  // The counted nodes serve no HTTP, so all their traffic is between nodes.
  { name: 'between nodes', method: 'PUT', asked: [0], counted: [1, 2] },
]
const COLUMNS = [
  ['', 'name'],
  ['req/s, plain', 'plainPerSec', 0],
  ['req/s, TLS', 'tlsPerSec', 0],
  ['ratio', 'ratio', 2],
  ['CPU µs/req, plain', 'plainCpuMicros', 0],
  ['CPU µs/req, TLS', 'tlsCpuMicros', 0],
]

const directory = makeRunDirectory(flags.data)
const clusters = {}
try {
  for (const name of ['plain', 'tls']) {
    clusters[name] = await LocalCluster.create({ directory: join(directory, name), tls: name === 'tls' })
    await clusters[name].start()
    await fill(jobFor(clusters[name].nodes))
  }
  const rows = []
  for (const scenario of SCENARIOS) rows.push(await compare(scenario))
  console.log(formatRows(rows, COLUMNS))
  if (!flags.quick) recordRun({ benchmark: 'tls', ...describeRun(), rounds, ...options, rows })
  process.exitCode = reportErrors(rows)
} finally {
  await Promise.all(Object.values(clusters).map((cluster) => cluster.close()))
}

function jobFor(nodes) {
  const [{ certs }] = nodes
  return { ...options, urls: nodes.map(({ url }) => url), tlsOptions: certs && tlsOptions(join(certs, 'admin')) }
}

async function compare({ name, method, asked, counted }) {
  const results = { plain: [], tls: [] }
  for (let round = 0; round < rounds; round++) {
    for (const side of round % 2 === 0 ? ['plain', 'tls'] : ['tls', 'plain']) {
      const pick = (places) => places.map((i) => clusters[side].nodes[i])
      results[side].push(await measure({ ...jobFor(pick(asked)), method }, pick(counted)))
    }
  }
  const { plain, tls } = results
  const medianOf = (side, figure) => median(side.map((one) => one[figure]))
  const errors = [...plain, ...tls].map((one) => one.errors).filter((one) => Object.keys(one).length > 0)
  return roundAll({
    name,
    plainPerSec: medianOf(plain, 'requestsPerSec'),
    tlsPerSec: medianOf(tls, 'requestsPerSec'),
    ratio: median(tls.map((one, i) => one.requestsPerSec / plain[i].requestsPerSec)),
    plainCpuMicros: medianOf(plain, 'cpuMicrosPerRequest'),
    tlsCpuMicros: medianOf(tls, 'cpuMicrosPerRequest'),
    errors: errors.length > 0 ? errors : undefined,
  })
}
