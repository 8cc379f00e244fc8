import { existsSync, rmSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { bin, LocalCluster } from '../tools/local-cluster.mjs'
import { fill, measure } from './measure.mjs'
import { DATA_PATH, describeRun, keepLine, makeRunDirectory } from './run-record.mjs'
import { formatRows, median, rounded } from './summary.mjs'

/**
 * Compares this build with other checkouts, using one three-node cluster per build. Ratios are
 * relative to the first checkout. Exits with 1 if a request fails.
 */
const HELP = `npm run bench -- builds DIR [DIR …] [options]
  DIR                  another checkout of this repository, built; "DIR --flag …" gives its processes flags of Node.js
  --rounds N           how often everything is measured (7)
  --seconds N          length of one measurement (3), after a warm-up of 1
  --connections N,N    (1,64,256)
  --targets T,T        one, all, or both (default)
  --methods M,M        PUT (default), GET
  --ranges N           initial ranges (16)
  --keys N             how many (20000)
  --data DIR           where the clusters keep their data, on a real disk (bench/.data)
  --quick              one round of 1 s with 1,000 keys: does it run at all; keeps no figures`

const { values: flags, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    rounds: { type: 'string' },
    seconds: { type: 'string' },
    connections: { type: 'string', default: '1,64,256' },
    targets: { type: 'string', default: 'one,all' },
    methods: { type: 'string', default: 'PUT' },
    ranges: { type: 'string', default: '16' },
    keys: { type: 'string' },
    data: { type: 'string', default: DATA_PATH },
    quick: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
})
const options = {
  rounds: Number(flags.rounds ?? (flags.quick ? 1 : 7)),
  seconds: Number(flags.seconds ?? (flags.quick ? 1 : 3)),
  warmupSeconds: flags.quick ? 0.5 : 1,
  keys: Number(flags.keys ?? (flags.quick ? 1_000 : 20_000)),
  ranges: Number(flags.ranges),
  kind: 'hex',
}
/** Gives V8 time to optimize the hot paths. */
const FIRST_WARMUP_SECONDS = flags.quick ? 0.5 : 15
const COLUMNS = [
  ['', 'name'],
  ['req/s', 'requestsPerSec', 0],
  ['p50 ms', 'p50Ms', 2],
  ['p99 ms', 'p99Ms', 2],
  ['CPU µs/req', 'cpuMicrosPerRequest', 0],
  ['idle', 'idleShare', 2],
  ['frames/req', 'framesPerRequest', 2],
  ['rate', 'ratio', 2],
  ['least', 'ratioMin', 2],
  ['most', 'ratioMax', 2],
  ['p50', 'p50Ratio', 2],
  ['CPU', 'cpuRatio', 2],
]
const FIGURES = ['requestsPerSec', 'p50Ms', 'p99Ms', 'cpuMicrosPerRequest', 'idleShare', 'framesPerRequest']

if (flags.help || positionals.length === 0) console.log(HELP)
else process.exitCode = await main()

async function main() {
  const builds = [...positionals.map(otherBuild), { name: 'this', bin }]
  const missing = builds.find((build) => !existsSync(build.bin))
  if (missing !== undefined) {
    console.error(`${missing.bin} does not exist: npm run build`)
    return 1
  }
  const directory = makeRunDirectory(flags.data)
  const clusters = []
  try {
    for (const { name, bin, runtimeFlags } of builds) {
      const cluster = await LocalCluster.create({
        directory: join(directory, name),
        initialRanges: options.ranges,
        bin,
        runtimeFlags,
      })
      const { nodes } = cluster
      clusters.push({ name, cluster, nodes })
      await cluster.start()
      console.log(`Warming up: ${name}`)
      const job = { ...options, method: 'PUT', urls: nodes.map(({ url }) => url), connections: 64 }
      await fill(job)
      await measure({ ...job, warmupSeconds: 0, seconds: FIRST_WARMUP_SECONDS }, [])
    }
    const loads = loadsOf()
    const rounds = []
    for (let round = 0; round < options.rounds; round++) rounds.push(await measureAll(loads, clusters, round))
    return report(loads, clusters, rounds)
  } finally {
    await Promise.all(clusters.map(({ cluster }) => cluster.close()))
    rmSync(directory, { recursive: true, force: true })
  }
}

function otherBuild(words, index) {
  const [checkout, ...runtimeFlags] = words.split(' ')
  return { name: `${index + 1}`, bin: join(resolve(checkout), 'packages/cordillera/dist/bin.js'), runtimeFlags }
}

function loadsOf() {
  return flags.methods.split(',').flatMap((method) =>
    flags.connections.split(',').flatMap((connections) =>
      flags.targets.split(',').map((target) => {
        const name = `${method.toLowerCase()}-${connections}-${target}`
        return { name, target, job: { ...options, method, connections: Number(connections) } }
      }),
    ),
  )
}

/** Runs each load on all builds back to back, and reverses their order every round. */
async function measureAll(loads, clusters, round) {
  const figures = new Map()
  const turned = round % 2 === 0 ? clusters : [...clusters].reverse()
  for (const { name, target, job } of loads) {
    for (const { name: build, nodes } of turned) {
      const urls = (target === 'one' ? nodes.slice(0, 1) : nodes).map(({ url }) => url)
      figures.set(`${name} ${build}`, await measure({ ...job, urls }, nodes))
    }
    const rates = clusters.map((build) => figures.get(`${name} ${build.name}`).requestsPerSec.toFixed(0).padStart(7))
    console.log(`round ${round + 1}  ${name.padEnd(12)} ${rates.join('')} req/s`)
  }
  return figures
}

function report(loads, clusters, rounds) {
  const rows = loads.flatMap((load) => clusters.map((build) => rowOf(`${load.name} ${build.name}`, load, rounds)))
  const run = { ...describeRun(), benchmark: 'builds', others: positionals.length, ...options, rows }
  console.log(`\nMedians of ${options.rounds} rounds of ${options.seconds} s; ratios to ${positionals[0]}\n`)
  console.log(formatRows(rows, COLUMNS))
  if (!flags.quick) keepLine(run)
  const failed = rows.filter(({ errors }) => errors !== undefined)
  for (const { name, errors } of failed) console.log(`FAILED  ${name}: ${JSON.stringify(errors)}`)
  return failed.length > 0 ? 1 : 0
}

function rowOf(name, load, rounds) {
  const row = { name }
  for (const figure of FIGURES) row[figure] = rounded(median(rounds.map((round) => round.get(name)[figure])))
  const ratios = (figure) => rounds.map((round) => round.get(name)[figure] / round.get(`${load.name} 1`)[figure])
  const rates = ratios('requestsPerSec')
  row.ratio = rounded(median(rates))
  row.ratioMin = rounded(Math.min(...rates))
  row.ratioMax = rounded(Math.max(...rates))
  row.p50Ratio = rounded(median(ratios('p50Ms')))
  row.cpuRatio = rounded(median(ratios('cpuMicrosPerRequest')))
  const errors = rounds.map((round) => round.get(name).errors).filter((one) => Object.keys(one).length > 0)
  if (errors.length > 0) row.errors = errors
  return row
}
