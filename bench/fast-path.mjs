import { LocalCluster } from '../tools/local-cluster.mjs'
import { readFlags } from './support/flags.mjs'
import { fill, measure } from './support/measure.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'
import { formatRows, median, reportErrors, roundAll } from './support/summary.mjs'

/** Compares the CPU time of requests on and off the HTTP fast path. Exits with 1 if a request fails. */
const flags = readFlags('fast-path', {
  rounds: { help: 'number of rounds', default: 5, quick: 1 },
  seconds: { help: 'length of each measurement', default: 3, quick: 1 },
  connections: { help: 'number of connections', default: 64 },
  keys: { help: 'number of keys', default: 2_000, quick: 500 },
})
const { rounds, seconds, connections, keys } = flags
const options = { seconds, connections, keys, kind: 'hex', warmupSeconds: 0.3 }

/** The headers have the same length, and the fast path refuses one that it does not know. */
const HEADERS = { on: { accept: '*/*' }, off: { 'x-slow': '*/*' } }
const COLUMNS = [
  ['', 'name'],
  ['CPU µs/req, on', 'onCpuMicros', 0],
  ['CPU µs/req, off', 'offCpuMicros', 0],
  ['ratio', 'ratio', 2],
  ['lowest', 'ratioMin', 2],
  ['highest', 'ratioMax', 2],
]

const cluster = await LocalCluster.create({ directory: makeRunDirectory(flags.data) })
try {
  await cluster.start()
  const job = { ...options, urls: [cluster.nodes[0].url] }
  for (const headers of Object.values(HEADERS)) await fill({ ...job, headers })
  const rows = [await compare({ ...job, method: 'GET' }), await compare({ ...job, method: 'PUT' })]
  console.log(formatRows(rows, COLUMNS))
  if (!flags.quick) recordRun({ benchmark: 'fast-path', ...describeRun(), rounds, ...options, rows })
  process.exitCode = reportErrors(rows)
} finally {
  await cluster.close()
}

async function compare(job) {
  const results = { on: [], off: [] }
  // Round 0 lets V8 compile both paths, and does not count.
  for (let round = 0; round <= rounds; round++) {
    for (const side of round % 2 === 0 ? ['on', 'off'] : ['off', 'on']) {
      const result = await measure({ ...job, headers: HEADERS[side] }, cluster.nodes)
      if (round > 0) results[side].push(result)
    }
  }
  const [on, off] = [results.on, results.off].map((side) => side.map((one) => one.cpuMicrosPerRequest))
  const ratios = on.map((micros, i) => micros / off[i])
  const errors = [...results.on, ...results.off].map((one) => one.errors).filter((one) => Object.keys(one).length > 0)
  return roundAll({
    name: job.method,
    onCpuMicros: median(on),
    offCpuMicros: median(off),
    ratio: median(ratios),
    ratioMin: Math.min(...ratios),
    ratioMax: Math.max(...ratios),
    errors: errors.length > 0 ? errors : undefined,
  })
}
