import { LocalCluster } from '../tools/local-cluster.mjs'
import { syncMs } from './native/append-only-file.mjs'
import { startBare } from './support/bare.mjs'
import { atMost, exitCodeOf, printClaims, verdictsOf } from './support/claims.mjs'
import { readFlags } from './support/flags.mjs'
import { VALUE_BYTES } from './support/keys.mjs'
import { fill, measure } from './support/measure.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'
import { formatRows, median, rounded } from './support/summary.mjs'

/**
 * Checks that the shared log makes throughput independent of the number of ranges. A fourth cluster
 * has all its keys in one of its ranges. Exits with 1 if a claim is broken.
 */
const flags = readFlags('ranges', {
  rounds: { help: 'number of rounds', default: 5 },
  seconds: { help: 'length of each measurement', default: 5 },
  connections: { help: 'number of connections', default: 64 },
  'warmup-seconds': { help: 'warm-up time of each cluster', default: 60 },
})

const options = {
  rounds: flags.rounds,
  seconds: flags.seconds,
  warmupSeconds: 1,
  connections: flags.connections,
  keys: 20_000,
}
const CLUSTERS = [
  { name: '1 range', initialRanges: 1, kind: 'even' },
  { name: '16 ranges', initialRanges: 16, kind: 'even' },
  { name: '256 ranges', initialRanges: 256, kind: 'even' },
  { name: 'user keys', initialRanges: 16, kind: 'user' },
]
const STANDARD = '16 ranges'
const COLUMNS = [
  ['', 'name'],
  ['ranges at the end', 'ranges', 0],
  ['req/s', 'requestsPerSec', 0],
  ['of 16 ranges', 'ratio', 2],
  ['p50 ms', 'p50Ms', 2],
  ['p99 ms', 'p99Ms', 2],
  ['CPU µs/req', 'cpuMicrosPerRequest', 0],
  ['alone: p50 ms', 'aloneMs', 2],
]

async function main() {
  const directory = makeRunDirectory(flags.data)
  const clusters = []
  const bare = await startBare()
  try {
    for (const { name, initialRanges } of CLUSTERS) {
      const cluster = await LocalCluster.create({ directory: `${directory}/${name.replace(' ', '-')}`, initialRanges })
      clusters.push(cluster)
      await cluster.start()
    }
    await warmUp(clusters)
    const rounds = []
    for (let round = 0; round < options.rounds; round++) rounds.push(await measureAll(clusters, bare, directory, round))
    return report(rounds, await Promise.all(clusters.map(countRanges)))
  } finally {
    bare.stop()
    await Promise.all(clusters.map((cluster) => cluster.close()))
  }
}

async function warmUp(clusters) {
  for (const [i, cluster] of clusters.entries()) {
    const { name, kind } = CLUSTERS[i]
    console.log(`Warming up: ${name}`)
    await fill({ ...options, kind, urls: urlsOf(cluster) })
    await ask(cluster, kind, { seconds: flags['warmup-seconds'] })
  }
}

/** Measures every cluster and both baselines once. */
async function measureAll(clusters, bare, directory, round) {
  const figures = new Map()
  for (let i = 0; i < clusters.length; i++) {
    const at = (i + round) % clusters.length
    const { name, kind } = CLUSTERS[at]
    const busy = await ask(clusters[at], kind, {})
    const { p50Ms: aloneMs } = await ask(clusters[at], kind, { connections: 1 })
    figures.set(name, { ...busy, aloneMs })
    console.log(`round ${round + 1}  ${name.padEnd(10)} ${busy.requestsPerSec.toFixed(0).padStart(6)} req/s`)
  }
  const echo = await measure({ ...options, connections: 1, kind: 'hex', method: 'PUT', urls: [bare.url] }, [])
  return { figures, echoMs: echo.p50Ms, syncMs: await syncMs(directory) }
}

async function ask(cluster, kind, changes) {
  const figures = await measure({ ...options, kind, method: 'PUT', urls: urlsOf(cluster), ...changes }, cluster.nodes)
  if (Object.keys(figures.errors).length > 0) throw new Error(JSON.stringify(figures.errors))
  return figures
}

function urlsOf({ nodes }) {
  return nodes.map(({ url }) => url)
}

async function countRanges({ nodes }) {
  return (await nodes[0].json('/v1/admin/ranges?limit=10000')).ranges.length
}

function report(rounds, ranges) {
  const FIGURES = ['requestsPerSec', 'p50Ms', 'p99Ms', 'cpuMicrosPerRequest', 'aloneMs']
  const rows = CLUSTERS.map(({ name }, i) => {
    const row = { name, ranges: ranges[i] }
    for (const figure of FIGURES) row[figure] = rounded(median(rounds.map(({ figures }) => figures.get(name)[figure])))
    const ratios = rounds.map(({ figures }) => figures.get(name).requestsPerSec / figures.get(STANDARD).requestsPerSec)
    return { ...row, ratio: rounded(median(ratios)) }
  })
  const above = rounds.map(({ figures, ...bare }) => figures.get(STANDARD).aloneMs - bare.echoMs - bare.syncMs)
  const claims = [
    ...rows
      .filter(({ name }) => name !== STANDARD)
      .map(({ name, ratio }) =>
        atMost(name, Math.abs(1 - ratio), 0.15, 'relative difference from the rate with 16 ranges'),
      ),
    atMost('alone', median(above), 2, 'ms slower than a bare request plus a sync'),
  ]
  const references = Object.fromEntries(
    ['echoMs', 'syncMs'].map((name) => [name, rounded(median(rounds.map((round) => round[name])))]),
  )
  console.log(`\n${formatRows(rows, COLUMNS)}\n`, references)
  printClaims(claims)
  const run = { ...describeRun(), benchmark: 'ranges', ...options, valueBytes: VALUE_BYTES }
  recordRun({ ...run, references, rows, claims: verdictsOf(claims) })
  return exitCodeOf(claims)
}

process.exitCode = await main()
