import { setMaxListeners } from 'node:events'
import { get } from 'node:http'
import { buffer } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import { gunzipSync } from 'node:zlib'
import { LocalCluster } from '../tools/local-cluster.mjs'
import { atMost, exitCodeOf, printClaims, verdictsOf } from './support/claims.mjs'
import { readFlags } from './support/flags.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'

/**
 * Measures the CPU that open consoles cost the node that serves them. Each console polls everything
 * that any page polls. Exits with 1 if a claim is broken.
 */
const flags = readFlags('consoles', {
  ranges: { help: 'number of ranges', default: 5_000, quick: 16 },
  consoles: { help: 'number of open consoles', default: 10 },
  seconds: { help: 'time to measure, with consoles and without', default: 60, quick: 10 },
  calm: { help: 'seconds to wait after the start', default: 30, quick: 2 },
})
const { ranges, consoles, seconds, calm } = flags
const CHARTS_MS = 10_000
const CHARTED = 'process_cpu_seconds_total,process_resident_memory_bytes,cordillera_leaders,cordillera_replicas'

async function main() {
  const cluster = await LocalCluster.create({ directory: makeRunDirectory(flags.data), initialRanges: ranges })
  try {
    for (const node of cluster.nodes) node.start()
    await cluster.waitUntilReady(120_000)
    return await measure(cluster.nodes)
  } finally {
    await cluster.close()
  }
}

async function measure(nodes) {
  const [{ url }] = nodes
  const closing = new AbortController()
  setMaxListeners(2 * consoles, closing.signal)
  const first = await fetchBytes(`${url}/v1/admin/overview`)
  const { refreshMs } = JSON.parse(gunzipSync(first).toString())
  const charts = nodes.map((_, i) => `metrics?node=${i + 1}&names=${CHARTED}`)
  const polls = Array.from({ length: consoles }, (_, i) => [
    poll(url, ['overview', 'operators'], { everyMs: refreshMs, phase: i / consoles, signal: closing.signal }),
    poll(url, ['heat', ...charts], { everyMs: CHARTS_MS, phase: i / consoles, signal: closing.signal }),
  ])
  await pause(calm * 1_000)
  const open = await cpuPercents(nodes)
  const overviewBytes = (await fetchBytes(`${url}/v1/admin/overview`)).length
  closing.abort()
  await Promise.all(polls.flat())
  const closed = await cpuPercents(nodes)
  console.log({ refreshMs, open, closed })
  const claims = [
    atMost('cost', open[0] - closed[0], 3, `% of a core for ${consoles} consoles, on their node`),
    atMost('size', overviewBytes / 1_000, 150, 'KB for an overview'),
  ]
  printClaims(claims)
  const figures = { ranges, consoles, seconds, refreshMs, open, closed, overviewBytes }
  if (!flags.quick) recordRun({ ...describeRun(), benchmark: 'consoles', ...figures, claims: verdictsOf(claims) })
  return exitCodeOf(claims)
}

async function poll(url, paths, { everyMs, phase, signal }) {
  const wait = (ms) => pause(ms, true, { signal }).catch(() => false)
  for (let ms = phase * everyMs; await wait(ms); ms = everyMs) {
    await Promise.all(paths.map((path) => fetchBytes(`${url}/v1/admin/${path}`)))
  }
}

/** Returns the body as it was sent. */
async function fetchBytes(url) {
  const answer = await new Promise((resolve, reject) => {
    get(url, { headers: { 'accept-encoding': 'gzip' } }, resolve).on('error', reject)
  })
  if (answer.statusCode !== 200) throw new Error(`${url} answered ${answer.statusCode}`)
  return buffer(answer)
}

async function cpuPercents(nodes) {
  const before = nodes.map((node) => node.cpuSeconds())
  await pause(seconds * 1_000)
  return nodes.map((node, i) => Number((((node.cpuSeconds() - before[i]) / seconds) * 100).toFixed(2)))
}

process.exitCode = await main()
